package boundary

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tagsql"
)

const (
	subscribedType = "enrolment.subscribed"
	topic          = "school"
)

type (
	subscribed struct{ Course, Student string }
	// listed is the same fact without tags, in the stream of a course.
	listed subscribed

	subscribe struct{ Course string }
	list      struct{ Student string }
)

var (
	enrolments = aggregate.Define("enrolment", count[subscribed], eventstore.NewCatalog(eventstore.TypeOf[subscribed](subscribedType,
		eventstore.Tagged("course", func(e subscribed) string { return e.Course }),
		eventstore.Tagged("student", func(e subscribed) string { return e.Student }))))
	seats   = aggregate.NewBoundary("course", count[subscribed], enrolments.Catalog())
	rosters = aggregate.Define("roster", count[listed], eventstore.NewCatalog(eventstore.TypeOf[listed]("roster.listed")))
)

func count[E any](n int, _ E) int { return n + 1 }

// checkRead takes the place of the domain rule. It fails if a side has not read the seeded events.
func checkRead(events int) error {
	if events < eventsPerCourse {
		return fmt.Errorf("read %d events of a course, want at least %d", events, eventsPerCourse)
	}
	return nil
}

// tables counts the writes of one side to the tables in its schema.
type tables struct {
	pool                          *pgxpool.Pool
	schema                        string
	attempts, decisions, untagged atomic.Int64
	seeded                        int64 // the last seeded position
}

func (t *tables) exec(ctx context.Context, sql string, args ...any) error {
	_, err := t.pool.Exec(ctx, pgsql.Expand(sql, t.schema), args...)
	return err
}

func (t *tables) attemptsPerDecision() float64 {
	return float64(t.attempts.Load()) / float64(t.decisions.Load())
}

// check verifies that every call has stored its rows.
func (t *tables) check(ctx context.Context) error {
	var got [3]int64
	err := t.pool.QueryRow(ctx, pgsql.Expand(countsSQL, t.schema), t.seeded).Scan(&got[0], &got[1], &got[2])
	calls := t.decisions.Load() + t.untagged.Load()
	if want := [3]int64{calls, 2 * t.decisions.Load(), calls}; err == nil && got != want {
		err = fmt.Errorf("schema %s has %d new events, tags and outbox rows, want %d", t.schema, got, want)
	}
	return err
}

const countsSQL = `
SELECT (SELECT count(*) FROM {schema}.events WHERE position > $1), (SELECT count(*) FROM {schema}.event_tags WHERE position > $1),
       (SELECT count(*) FROM {schema}.outbox)`

// school is an App with the default configuration. It does not run its workers, because the peers have no relay either.
type school struct {
	tables
	app        *daybook.App
	tags       *tagsql.Tags
	partitions int
}

// idleBroker is never called.
type idleBroker struct{ message.Publisher }

func (c *contest) openApp(ctx context.Context, schema string, tagged bool) (*school, error) {
	s := &school{tables: tables{pool: c.pool, schema: schema}}
	s.app = daybook.New(c.pool, daybook.Config{Schema: schema, Logger: slog.New(slog.DiscardHandler)})
	c.closers, c.checks = append(c.closers, s.app.Close), append(c.checks, func() error { return s.check(ctx) })
	s.app.Publish(topic, idleBroker{})
	daybook.Command(s.app, "roster.list", daybook.Aggregate(s.app, rosters), func(c list, students int) ([]listed, error) {
		return []listed{{Student: c.Student}}, checkRead(students)
	})
	if tagged {
		s.handleSubscribe()
	}
	if err := s.app.Migrate(ctx); err != nil {
		return nil, err
	}
	store, err := s.app.Open(ctx)
	if err != nil {
		return nil, err
	}
	var secret []byte
	var enforced bool
	if err := c.pool.QueryRow(ctx, pgsql.Expand(storeSQL, schema)).Scan(&secret, &enforced); err != nil {
		return nil, err
	} else if enforced != tagged {
		return nil, fmt.Errorf("schema %s: enforcement of tags is %t, want %t", schema, enforced, tagged)
	}
	s.tags, s.partitions = tagsql.New(schema, secret), store.Partitions()
	return s, nil
}

const storeSQL = `SELECT secret, EXISTS (SELECT FROM {schema}.tagged_types WHERE ready) FROM {schema}.store`

// handleSubscribe registers the decision. Like an aggregate's command without a key, it stores no outcome.
func (s *school) handleSubscribe() {
	repository := daybook.Aggregate(s.app, enrolments)
	daybook.Handle(s.app, "enrolment.subscribe", func(ctx context.Context, id string, c subscribe) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, s.app.Store(), func(w *aggregate.Work) error {
			s.attempts.Add(1)
			taken, err := seats.Read(w, c.Course)
			if err != nil {
				return err
			}
			return repository.In(w, id).Create(func(int) ([]subscribed, error) { return []subscribed{{c.Course, id}}, checkRead(taken) })
		})
		return bus.Reply{Token: receipt.Token}, err
	}, bus.WithoutKey())
}

func (s *school) decide(ctx context.Context, course int, student string) error {
	s.decisions.Add(1)
	_, err := s.app.Send(ctx, student, subscribe{strconv.Itoa(course)})
	return err
}

func (s *school) command(ctx context.Context, course int, student string) error {
	s.untagged.Add(1)
	_, err := s.app.Send(ctx, strconv.Itoa(course), list{student})
	return err
}

func (s *school) appendUntagged(ctx context.Context, course int, student string) error {
	event, err := rosters.Catalog().Encode(listed{strconv.Itoa(course), student})
	if err != nil {
		return err
	}
	s.untagged.Add(1)
	_, err = s.app.Store().Append(ctx, eventstore.To(rosters.Stream(student), eventstore.Exactly(0), event))
	return err
}
