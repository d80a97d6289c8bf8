package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

const (
	campusRole    = "campus"
	campusCallers = 32 // in each process
	campusSeats   = 4  // in each course
	campusCourses = 10 // for each student
)

// Every event records the idempotency key of its command.
type (
	seatTaken struct {
		Key, Course, Student string
		Seats, Courses       int // the counts that the decision read
	}
	seatFreed    struct{ Key, Course, Student string }
	emailChanged struct{ Key, Email string }
)

var (
	campusEmail = eventstore.UniqueKey{Name: "email"}
	seatEvents  = eventstore.NewCatalog(
		eventstore.TypeOf[seatTaken]("seat.taken",
			eventstore.Tagged("course", func(e seatTaken) string { return e.Course }),
			eventstore.Tagged("student", func(e seatTaken) string { return e.Student })),
		eventstore.TypeOf[seatFreed]("seat.freed",
			eventstore.Tagged("course", func(e seatFreed) string { return e.Course }),
			eventstore.Tagged("student", func(e seatFreed) string { return e.Student })))
	loginEvents = eventstore.NewCatalog(eventstore.TypeOf[emailChanged]("login.email_changed",
		eventstore.ReleasesAll[emailChanged](campusEmail), eventstore.Claims(campusEmail, func(e emailChanged) string { return e.Email })))

	// Each pair of a course and a student has its own stream, so stream versions protect neither rule.
	seatType  = aggregate.Define("seat", countSeats, seatEvents)
	loginType = aggregate.Define("login", func(_ string, e emailChanged) string { return e.Email }, loginEvents)

	seatsOfCourse  = aggregate.NewBoundary("course", countSeats, seatEvents)
	seatsOfStudent = aggregate.NewBoundary("student", countSeats, seatEvents)

	seatsView = projection.View[string, int]{Name: "seats", Version: 1, Events: seatEvents, Folds: []projection.Fold[string, int]{
		projection.On(func(e projection.Event[seatTaken]) string { return e.Payload.Course }, func(n int, _ projection.Event[seatTaken]) int { return n + 1 }),
		projection.On(func(e projection.Event[seatFreed]) string { return e.Payload.Course }, func(n int, _ projection.Event[seatFreed]) int { return n - 1 }),
	}}

	errCourseFull  = errors.New("course full")
	errStudentBusy = errors.New("student busy")
	errSameSeat    = errors.New("no change")
)

func countSeats(n int, event any) int {
	if _, taken := event.(seatTaken); taken {
		return n + 1
	}
	return n - 1
}

type (
	takeSeat    struct{ Key, Course, Student string }
	freeSeat    seatFreed
	changeEmail emailChanged
)

// newCampus returns the App of every process. It calls afterRead in each attempt to take a seat, counted from 1.
func newCampus(pool *pgxpool.Pool, afterRead func(c takeSeat, attempt int)) *daybook.App {
	app := daybook.New(pool, daybook.Config{Lease: time.Second, Logger: slog.New(slog.DiscardHandler)})
	seats := daybook.Aggregate(app, seatType)
	sameSeat := aggregate.Refuses("seat.same", errSameSeat)
	daybook.Handle(app, "seat.take", func(ctx context.Context, id string, c takeSeat) (bus.Reply, error) {
		attempt := 0
		receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
			taken, courseErr := seatsOfCourse.Read(w, c.Course)
			courses, studentErr := seatsOfStudent.Read(w, c.Student)
			if err := errors.Join(courseErr, studentErr); err != nil {
				return err
			}
			attempt++
			afterRead(c, attempt)
			return seats.In(w, id).Decide(func(held int) ([]any, error) {
				switch {
				case held > 0:
					return nil, errSameSeat
				case taken >= campusSeats:
					return nil, errCourseFull
				case courses >= campusCourses:
					return nil, errStudentBusy
				}
				return []any{seatTaken{c.Key, c.Course, c.Student, taken, courses}}, nil
			})
		}, sameSeat, aggregate.Refuses("course.full", errCourseFull), aggregate.Refuses("student.busy", errStudentBusy))
		return bus.Reply{Token: receipt.Token, Repeated: receipt.Repeated}, err
	})
	daybook.Command(app, "seat.free", seats, func(c freeSeat, held int) ([]any, error) {
		if held == 0 {
			return nil, errSameSeat
		}
		return []any{seatFreed(c)}, nil
	}, sameSeat)
	daybook.Command(app, "login.change_email", daybook.Aggregate(app, loginType), func(c changeEmail, _ string) ([]emailChanged, error) {
		return []emailChanged{emailChanged(c)}, nil
	})
	app.Project(seatsView)
	app.Publish("campus", campusBroker{pool})
	return app
}

// campusBroker records the IDs of its messages in a table, which outlives a process.
type campusBroker struct{ pool *pgxpool.Pool }

func (b campusBroker) Publish(_ string, messages ...*message.Message) error {
	var ids []string
	for _, m := range messages {
		ids = append(ids, m.UUID)
	}
	_, err := b.pool.Exec(messages[0].Context(), "INSERT INTO published SELECT unnest($1::text[])", ids)
	return err
}

func (campusBroker) Close() error { return nil }

func campusKey(caller, step int) string { return fmt.Sprint(caller, "/", step) }

// campusCommand returns the same command for a caller's step in every process. In three of ten steps, all callers
// compete for one new course, student or address, so that every schedule has refusals of each kind. The other steps
// keep a few courses and students close to their limits.
func campusCommand(caller, step int) (id string, command any) {
	key, random := campusKey(caller, step), rand.New(rand.NewPCG(uint64(caller), uint64(step)))
	course, student := fmt.Sprint("c", random.IntN(16)), fmt.Sprint("s", random.IntN(6))
	shared, own := fmt.Sprint("all", step), fmt.Sprint("own", caller, "x", step)
	switch kind := random.IntN(5); {
	case step%10 == 0:
		course, student = shared, own
	case step%10 == 1:
		course, student = own, shared
	case step%10 == 2:
		return own, changeEmail{key, shared + "@example.com"}
	case kind == 0:
		return student, changeEmail{key, fmt.Sprint(random.IntN(8), "@example.com")}
	case kind == 1:
		return course + "." + student, freeSeat{key, course, student}
	}
	return course + "." + student, takeSeat{key, course, student}
}

// runCampusChild runs the workers and the callers of one process. Extra holds the number of the first caller, the
// number of steps, and the step at which each caller starts.
func runCampusChild(ctx context.Context, w livetest.Worker) error {
	var numbers []int
	for word := range strings.FieldsSeq(w.Extra) {
		n, err := strconv.Atoi(word)
		if err != nil {
			return err
		}
		numbers = append(numbers, n)
	}
	first, steps, starts := numbers[0], numbers[1], numbers[2:]
	crashPoint := livetest.SignalAt(w.At)

	// In one of the processes, the first decisions all read an empty course, so all but one must be retried.
	var unread sync.WaitGroup
	unread.Add(campusCallers)
	waits := map[string]func(){}
	if slices.Max(starts) == 0 {
		for i := range starts {
			waits[campusKey(first+i, 0)] = sync.OnceFunc(func() { unread.Done(); unread.Wait() })
		}
	}
	app := newCampus(w.Pool, func(c takeSeat, attempt int) {
		if wait := waits[c.Key]; wait != nil {
			wait()
		}
		if attempt > 1 {
			fmt.Println("retry")
		}
	})
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	results := make(chan error, campusCallers+1)
	go func() { results <- app.Run(ctx) }()
	for i, start := range starts {
		go func() {
			for step := start; step < steps; step++ {
				outcome, repeated, err := sendCampusCommand(ctx, app, first+i, step)
				if err != nil {
					results <- err
					return
				}
				crashPoint("answer") // the outcome is stored, but the sender never learns it
				fmt.Printf("answer %d %d %q %t\n", first+i, step, outcome, repeated)
			}
			results <- nil
		}()
	}
	for range starts {
		if err := <-results; err != nil {
			return err
		}
	}
	stop()
	return <-results
}

// sendCampusCommand sends a command until it is done or refused, as a client would.
func sendCampusCommand(ctx context.Context, app *daybook.App, caller, step int) (outcome string, repeated bool, err error) {
	id, command := campusCommand(caller, step)
	for range 20 {
		var reply bus.Reply
		if reply, err = app.Send(ctx, id, command, bus.WithKey(campusKey(caller, step))); err == nil {
			return "done", reply.Repeated, nil
		}
		for _, refusal := range []error{errCourseFull, errStudentBusy, errSameSeat, eventstore.ErrTaken} {
			if errors.Is(err, refusal) {
				return refusal.Error(), reply.Repeated, nil
			}
		}
		if !errors.Is(err, eventstore.ErrConflict) && !errors.Is(err, eventstore.ErrBusy) {
			break
		}
	}
	return "", false, fmt.Errorf("command %s: %w", campusKey(caller, step), err)
}
