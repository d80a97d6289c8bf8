package sagatest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// The tour saga books three items, insures each, waits for a deposit, pauses, and issues the tickets. The customer can
// withdraw.
type (
	deposited struct{}
	withdrawn struct{}

	tour struct {
		ID, Full string
		IssueAt  time.Time
		Refusals []string
	}
)

const grace = 3 * 24 * time.Hour

var (
	tourItems  = []string{"seat", "room", "car"}
	tourEvents = eventstore.Join(plans, bookings.Catalog(),
		eventstore.NewCatalog(eventstore.TypeOf[deposited]("journey.deposited"), eventstore.TypeOf[withdrawn]("journey.withdrawn")))
)

func (tour) items() []string                         { return tourItems }
func (t tour) book(item string) (string, book)       { return "", book{item, t.ID, t.Full} }
func (t tour) release(item string) (string, release) { return "", release{item, t.ID} }
func (t tour) issueAt() time.Time                    { return t.IssueAt }

func (t tour) refused(item, code string) tour {
	t.Refusals = append(t.Refusals, item+" "+code)
	return t
}

func keep[E any](t tour, _ saga.Event[E]) tour { return t }

// agency is a provider that records one effect per idempotency key, in order.
type agency struct {
	mu      sync.Mutex
	keys    []string
	effects []string
}

func (a *agency) record(key, effect string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Contains(a.keys, key) {
		a.keys = append(a.keys, key)
		a.effects = append(a.effects, effect)
	}
}

func (a *agency) recorded() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.effects)
}

func (a *agency) call(effect string) saga.Command[tour] {
	return saga.Call(func(_ context.Context, _ tour, call saga.Invocation) (struct{}, error) {
		a.record(call.Key, strings.TrimSpace(effect+" "+call.Item))
		return struct{}{}, nil
	}, nil)
}

func (a *agency) tour() saga.Process[tour] {
	type answers = []saga.Answer[tour]
	return saga.Process[tour]{
		Name: "tour", Version: 1, Events: tourEvents,
		Start: saga.StartOn(func(e saga.Event[planned]) tour {
			return tour{ID: e.Stream.ID, Full: e.Payload.Full, IssueAt: e.RecordedAt.Add(grace)}
		}),
		CancelOn: answers{saga.OnKey(ofStream[withdrawn](), keep[withdrawn])}, CancelRefused: a.call("too late"),
		Steps: []saga.Step[tour]{
			{
				Name: "book", Each: tour.items, Do: saga.SendEach(tour.book), Undo: saga.SendEach(tour.release), Deadline: time.Hour,
				Succeeded: answers{saga.On(keep[booked])}, Refused: answers{saga.On(keep[full])}, OnItemRefusal: tour.refused,
			},
			{Name: "insure", Each: tour.items, Do: a.call("insure"), Undo: a.call("uninsure")},
			{
				Name: "deposit", Do: saga.Wait[tour](), Earlier: saga.CountEarlier, Undo: a.call("return deposit"), Deadline: 48 * time.Hour,
				Succeeded: answers{saga.OnKey(ofStream[deposited](), keep[deposited])},
			},
			{Name: "grace", Do: saga.Until(tour.issueAt)},
			{Name: "issue", Do: a.call("issue"), Pivot: true},
		},
	}
}

func appendToJourney(event any) func(context.Context, sagatest.World) error {
	return func(ctx context.Context, w sagatest.World) error {
		e, err := tourEvents.Encode(event)
		if err != nil {
			return err
		}
		_, err = w.Store.Append(ctx, eventstore.To(eventstore.NewStreamID("journey", "1"), eventstore.AnyVersion, e))
		return err
	}
}

// checkTour verifies that a compensated tour leaves nothing behind, and that only issued tickets make it too late.
func checkTour(ctx context.Context, w sagatest.World, ended sagatest.State, effects []string) error {
	if err := checkBookings(ctx, w, ended); err != nil {
		return err
	}
	if n := slices.Index(effects, "too late"); n >= 0 && !slices.Contains(effects[:n], "issue") {
		return errors.New("a withdrawal was refused before the tickets were issued")
	}
	if ended == "completed" {
		return nil
	}
	for _, item := range tourItems {
		if slices.Contains(effects, "insure "+item) && !slices.Contains(effects, "uninsure "+item) {
			return fmt.Errorf("the %s is still insured", item)
		}
	}
	for e, err := range w.Store.ReadStream(ctx, eventstore.NewStreamID("journey", "1"), eventstore.Range{}) {
		if err != nil {
			return err
		}
		if e.Type == "journey.deposited" && !slices.Contains(effects, "return deposit") {
			return errors.New("the deposit was not returned")
		}
	}
	return nil
}

// withAgency returns a scenario in which each run has its own agency, whose records are the effects.
func withAgency(define func(*agency) saga.Definition) (sagatest.Crashes, func(sagatest.World) []string) {
	var agencies sync.Map // by World
	recorded := func(w sagatest.World) []string {
		a, _ := agencies.Load(w)
		return a.(*agency).recorded()
	}
	return sagatest.Crashes{
		Handlers: journeyHandlers, Start: plan(""),
		Define: func(w sagatest.World) saga.Definition {
			a := new(agency)
			agencies.Store(w, a)
			return define(a)
		},
		Effects: func(ctx context.Context, w sagatest.World) ([]string, error) {
			effects := recorded(w)
			for e, err := range w.Store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
				if err != nil {
					return nil, err
				}
				effects = append(effects, e.Stream.String()+" "+e.Type)
			}
			return effects, nil
		},
	}, recorded
}

func tourCrashes(change func(*agency, *saga.Process[tour])) sagatest.Crashes {
	s, recorded := withAgency(func(a *agency) saga.Definition {
		p := a.tour()
		change(a, &p)
		return saga.Define(p)
	})
	s.Answers = map[string]func(context.Context, sagatest.World) error{"deposit": appendToJourney(deposited{})}
	s.Cancel = appendToJourney(withdrawn{})
	s.Check = func(ctx context.Context, w sagatest.World, ended sagatest.State) error {
		return checkTour(ctx, w, ended, recorded(w))
	}
	return s
}

var tours = saga.Define(new(agency).tour())

func TestCrashEverywhereWithItemsWaitsAndCancellations(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	sagatest.CrashEverywhere(t, tours, tourCrashes(func(*agency, *saga.Process[tour]) {}))
}

// faultOutput returns the failure messages of a run of CrashEverywhere.
func faultOutput(t *testing.T, run func(testing.TB)) string {
	f := &fakeTB{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		run(f)
	}()
	<-done
	for _, do := range slices.Backward(f.cleanups) {
		do()
	}
	return f.text.String()
}

func TestCrashEverywhereFindsMistakes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, test := range map[string]struct {
		mistake     func(*agency, *saga.Process[tour])
		fault, want string
	}{
		"a command ignores its item": {func(_ *agency, p *saga.Process[tour]) {
			p.Steps[0].Undo = saga.SendEach(func(t tour, _ string) (string, release) { return t.release("seat") })
		}, "book:car is executed after its deadline", "got held = true"},
		"a call ignores its item": {func(a *agency, p *saga.Process[tour]) {
			p.Steps[1].Undo = saga.Call(func(_ context.Context, _ tour, call saga.Invocation) (struct{}, error) {
				a.record(call.Key, "uninsure seat")
				return struct{}{}, nil
			}, nil)
		}, "deposit is never answered", "the room is still insured"},
		"a late deposit is kept": {func(_ *agency, p *saga.Process[tour]) {
			p.Steps[2].Undo = saga.Command[tour]{}
			p.Steps[2].NothingToUndo = "only waits"
		}, "deposit is answered after its deadline", "the deposit was not returned"},
		"the pause follows the pivot": {func(_ *agency, p *saga.Process[tour]) {
			p.Steps[2].Pivot = true
			p.Steps[4].Pivot = false
		}, "cancelled during grace", "refused before the tickets were issued"},
		"a cancellation has the wrong key": {func(_ *agency, p *saga.Process[tour]) {
			p.CancelOn[0] = saga.OnKey(saga.KeyOf(func(e saga.Event[withdrawn]) string { return e.Stream.String() }), keep[withdrawn])
		}, "cancelled at the start", "completed despite a cancellation"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := faultOutput(t, func(run testing.TB) { sagatest.RunFault(t, run, tours, tourCrashes(test.mistake), test.fault) })
			wantOutput(t, test.fault, got, test.want)
		})
	}
}

func TestScenarioOfItemsWaitsAndCancellations(t *testing.T) {
	t.Parallel()
	type call = sagatest.Call
	booking := func() scenario {
		return sagatest.For(t, tours).When(planned{}).ThenSends(book{"seat", "1", ""}, book{"room", "1", ""}, book{"car", "1", ""})
	}
	insuring := func() scenario {
		return booking().WhenCausedBy("book:car", booked{}).WhenCausedBy("book:seat", booked{}).When(booked{}).
			ThenSends(call("insure:seat"), call("insure:room"), call("insure:car"))
	}
	waiting := func() scenario { return insuring().WhenCallReturns("insure", nil, nil).ThenAwaits("deposit") }
	issuing := func() scenario {
		return waiting().When(deposited{}).When(deposited{}).After(grace - 1).ThenNothing().WhenTimer("grace").ThenSends(call("issue"))
	}
	soldOut := bus.Refuse("sold_out", errors.New("none left"))

	booking().WhenHandlerReturns("book:room", soldOut).WhenCausedBy("book:seat", booked{}).When(booked{}).
		ThenCompensates("book:seat", "book:car").ThenCompensated().
		ThenState(tour{ID: "1", IssueAt: sagatest.StartedAt.Add(grace), Refusals: []string{"room sold_out"}})
	booking().WhenDeadline("book").ThenCompensates("book").ThenCompensated()
	insuring().WhenCallReturns("insure:room", nil, soldOut).WhenCallReturns("insure", nil, nil).
		ThenSends(call("insure:seat.undo"), call("insure:car.undo")).WhenReply("insure", saga.ReplyDone).ThenCompensates("book").ThenCompensated()
	// The call of an item returns while its undo is pending, so it is undone again.
	insuring().WhenCallReturns("insure:room", nil, nil).WhenCallReturns("insure:car", nil, nil).
		When(withdrawn{}).ThenSends(call("insure:seat.undo"), call("insure:room.undo"), call("insure:car.undo")).
		WhenCallReturns("insure:seat#1", nil, nil).WhenReply("insure:seat.undo#1", saga.ReplyDone).ThenSends(call("insure:seat.undo"))

	booking().When(deposited{}).WhenDeadline("book").ThenCompensates("book", "deposit").ThenCompensated()
	waiting().WhenDeadline("deposit").ThenCompensates("insure", "book").ThenCompensated().
		When(deposited{}).ThenCompensates("deposit").ThenCompensated()
	waiting().When(deposited{}).When(withdrawn{}).ThenCompensates("deposit", "insure", "book").ThenCompensated().After(grace).ThenNothing()
	issuing().When(withdrawn{}).ThenNothing().WhenCallReturns("issue", nil, nil).ThenSends(call("cancel_refused")).ThenCompleted()

	for want, run := range map[string]func(scenario){
		"unchecked commands sagatest.Call(\"cancel_refused\")": func(s scenario) {
			s.Given(planned{}, deposited{}).WhenCausedBy("book:seat", booked{}).WhenCausedBy("book:room", booked{}).Given(booked{}).
				WhenReply("insure", saga.ReplyDone).After(grace).ThenSends(call("issue")).WhenReply("issue", saga.ReplyDone).When(withdrawn{})
		},
		"a scenario follows only one run": func(s scenario) {
			s.Given(planned{}).WhenDeadline("book").ThenCompensates("book").Given(deposited{}, planned{})
		},
		"(book:seat, book:room, book:car)":  func(s scenario) { s.Given(planned{}).When(booked{}) },
		`name one of its items: book:seat,`: func(s scenario) { s.Given(planned{}).WhenCausedBy("book", booked{}) },
	} {
		wantOutput(t, want, failureOutput(t, tours, run), want)
	}
}

// instalments returns a flow that calls pay twice, and thanks the payer as it ends.
func instalments(a *agency, pay func(key, effect string)) saga.Definition {
	type account struct{ Paid int }
	return saga.Define(saga.Flow[account]{
		Name: "instalments", Version: 1, Events: plans, Start: saga.StartOn(func(saga.Event[planned]) account { return account{} }),
		Reactions: []saga.Reaction[account]{
			saga.React(func(s account, _ saga.Event[planned], fx *saga.Effects) account {
				fx.Call("pay")
				return s
			}),
			saga.ReactCall("pay", func(_ context.Context, s account, call saga.Invocation) (int, error) {
				pay(call.Key, fmt.Sprint("instalment ", s.Paid+1))
				return 1, nil
			}, func(s account, paid int, fx *saga.Effects) account {
				s.Paid += paid
				if s.Paid < 2 {
					fx.After("next", time.Millisecond)
					return s
				}
				fx.Call("thank")
				fx.Complete()
				return s
			}),
			saga.ReactTimer("next", func(s account, fx *saga.Effects) account {
				fx.Call("pay")
				return s
			}),
			saga.ReactCall("thank", func(_ context.Context, _ account, call saga.Invocation) (struct{}, error) {
				a.record(call.Key, "thanks")
				return struct{}{}, nil
			}, nil),
		},
	})
}

func TestCrashEverywhereWithCallsOfAFlow(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	def := instalments(nil, nil)
	keyed, recorded := withAgency(func(a *agency) saga.Definition { return instalments(a, a.record) })
	keyed.Check = func(_ context.Context, w sagatest.World, _ sagatest.State) error {
		if got := recorded(w); !slices.Equal(got, []string{"instalment 1", "instalment 2", "thanks"}) {
			return fmt.Errorf("got the effects %q, want two instalments and thanks", got)
		}
		return nil
	}
	sagatest.CrashEverywhere(t, def, keyed)

	unkeyed, _ := withAgency(func(a *agency) saga.Definition {
		return instalments(a, func(_, effect string) { a.record(uuid.NewString(), effect) })
	})
	got := faultOutput(t, func(run testing.TB) {
		sagatest.RunCrash(t, run, def, unkeyed, "command saga.instalments.v1.pay executed")
	})
	wantOutput(t, "a function ignores its key", got, "effects differ", "instalment 1")
}
