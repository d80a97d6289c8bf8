package saga_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	finePaid   struct{ Cents int }
	fineWaived struct{ Fee int }
	fineRefund struct{ Cents int }

	amountState struct{ Amount int }
	sumState    struct{ Sum int }
	bonusState  struct{ Amount, Bonus int }
)

func (s amountState) due() int { return s.Amount }
func (s sumState) due() int    { return s.Sum }
func (s bonusState) due() int  { return s.Amount + s.Bonus }

var (
	finePaidType, fineWaivedType = eventstore.TypeOf[finePaid]("fine.paid"), eventstore.TypeOf[fineWaived]("fine.waived")

	fineEvents = eventstore.NewCatalog(finePaidType, fineWaivedType)
	waivedFine = saga.KeyOf(func(e saga.Event[fineWaived]) string { return e.Stream.ID })
)

// refundFlow starts with a fixed state and sends a refund for every waiver.
func refundFlow[S interface{ due() int }](events *eventstore.Catalog, start S, steps ...eventstore.TypeOption) saga.Definition {
	return saga.Define(saga.Flow[S]{
		Name: "refund", Version: 1, Events: events, StateUpcasters: steps,
		Start: saga.StartOn(func(saga.Event[finePaid]) S { return start }),
		Reactions: []saga.Reaction[S]{saga.ReactKey(waivedFine, func(s S, e saga.Event[fineWaived], fx *saga.Effects) S {
			fx.Send(saga.Item("refund", e.ID.String()), e.Stream.ID, fineRefund{s.due() - e.Payload.Fee})
			return s
		})},
	})
}

// fineFixture runs one deployment of a saga at a time, without App and without a dispatcher.
type fineFixture struct {
	*testing.T
	pool    *pgxpool.Pool
	store   *pgstore.Store
	manager *sagamanager.Manager
	stop    func()
}

func newFineFixture(t *testing.T, d saga.Definition) *fineFixture {
	t.Parallel()
	pool := pgtest.New(t)
	o := &fineFixture{T: t, pool: pool, store: livetest.Store(t, pool, pgstore.Config{}), stop: func() {}}
	o.deploy(d)
	return o
}

func (o *fineFixture) deploy(d saga.Definition) {
	o.stop()
	b := buses.New(buses.Config{})
	bus.Handle(b, bus.TypeOf[fineRefund]("fine.refund", bus.EncodedAs(eventstore.JSON), bus.CallsOut()), func(context.Context, fineRefund) (bus.Reply, error) {
		return bus.Reply{}, nil
	})
	livetest.Check(o, sagamanager.Install(o.Context(), o.pool, d))
	cfg := sagamanager.Config{Attempts: 1, Poll: 20 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}
	m, err := sagamanager.New(o.pool, o.store.Log(), dispatch.ForSagas(b, o.store.Outbox()), cfg, d)
	livetest.Check(o, err)
	o.manager, o.stop = m, livetest.Start(o, m.Run)
}

func (o *fineFixture) append(catalog *eventstore.Catalog, fine string, events ...any) {
	for _, e := range events {
		data, err := catalog.Encode(e)
		livetest.Check(o, err)
		_, err = o.store.Append(o.Context(), eventstore.To(eventstore.NewStreamID("fine", fine), eventstore.AnyVersion, data))
		livetest.Check(o, err)
	}
}

func (o *fineFixture) await(fine, condition string) {
	o.Helper()
	livetest.Until(o, o.pool, condition, `SELECT EXISTS (SELECT FROM daybook.sagas WHERE key = $1 AND `+condition+`)`, fine)
}

func (o *fineFixture) awaitHealth(text string) {
	o.Helper()
	health := func() string { return fmt.Sprintf("%+v", o.manager.Health(o.Context())) }
	livetest.Eventually(o, "health says "+text, func() bool { return strings.Contains(health(), text) }, health)
}

// awaitRefunds waits until exactly these commands have been sent, each given as fine=cents.
func (o *fineFixture) awaitRefunds(want string) {
	o.Helper()
	sent := func() string {
		return strings.Join(livetest.QueryColumn[string](o, o.pool,
			`SELECT target || '=' || (convert_from(data, 'UTF8')::json ->> 'Cents') FROM daybook.saga_commands ORDER BY sent_at, intent`), " ")
	}
	livetest.Eventually(o, "the refunds are "+want, func() bool { return sent() == want }, sent)
}

func TestRenamedStateFieldNeverRefundsZero(t *testing.T) {
	testscale.Long(t)
	original := refundFlow(fineEvents, amountState{500})
	migrated := refundFlow(fineEvents, sumState{70}, eventstore.RenameField(1, "Amount", "Sum"))
	o := newFineFixture(t, original)
	o.append(fineEvents, "old", finePaid{})
	o.await("old", "true")

	o.deploy(refundFlow(fineEvents, sumState{70}))
	o.append(fineEvents, "old", fineWaived{})
	o.append(fineEvents, "new", finePaid{}, fineWaived{})
	o.await("old", "stuck <> ''")
	o.awaitRefunds("new=70")
	o.awaitHealth("cannot read the state")
	explanation, err := admin.Explain(t.Context(), o.pool, "refund", "old")
	livetest.Check(t, err)
	if p := explanation.Problems[0]; !strings.Contains(p.Text, `RenameField(1, "Amount", "Sum")`) || !strings.Contains(p.Remedy, "StateUpcasters") {
		t.Errorf("the problem does not name the fix: %+v", p)
	}

	o.deploy(migrated)
	o.await("old", "stuck = '' AND held = 0")
	o.append(fineEvents, "new", fineWaived{}) // its state has version 1 and the new name
	o.awaitRefunds("new=70 old=500 new=70")

	o.deploy(original)
	o.append(fineEvents, "old", fineWaived{1})
	o.await("old", "stuck_text LIKE '%newer%'")
	o.deploy(migrated)
	o.awaitRefunds("new=70 old=500 new=70 old=499")
}

func TestAddedStateFieldSurvivesARollback(t *testing.T) {
	testscale.Long(t)
	added := refundFlow(fineEvents, bonusState{500, 20})
	o := newFineFixture(t, added)
	o.append(fineEvents, "a", finePaid{})
	o.await("a", "true")
	o.deploy(refundFlow(fineEvents, amountState{70}))
	o.append(fineEvents, "b", finePaid{})
	o.append(fineEvents, "a", fineWaived{})
	o.awaitRefunds("a=500")
	o.deploy(added)
	o.append(fineEvents, "b", fineWaived{})
	o.awaitRefunds("a=500 b=70")
	o.append(fineEvents, "a", fineWaived{})
	o.awaitRefunds("a=500 b=70 a=520")
}

type linesState[T interface{ due() int }] struct {
	Lines []T
	Note  string `msgpack:",omitempty"`
}

func (s linesState[T]) due() int { return s.Lines[0].due() }

func TestRemovedStateFieldBlocksTheInstance(t *testing.T) {
	testscale.Long(t)
	o := newFineFixture(t, refundFlow(fineEvents, linesState[bonusState]{Lines: []bonusState{{500, 20}}}))
	o.append(fineEvents, "a", finePaid{})
	o.await("a", "true")
	removed := refundFlow(fineEvents, linesState[amountState]{})
	o.deploy(removed)
	o.append(fineEvents, "a", fineWaived{})
	o.await("a", "stuck_text LIKE '%Lines.Bonus%'")
	o.deploy(refundFlow(fineEvents, linesState[bonusState]{}))
	o.awaitRefunds("a=520")
}

func TestInvalidStateUpcastersAreRefused(t *testing.T) {
	for _, step := range []eventstore.TypeOption{eventstore.RenameField(1, "Sum", "Amount"), eventstore.RenamedFrom("x"), nil} {
		if err := refundFlow(fineEvents, sumState{}, step).Validate(); err == nil || !strings.Contains(err.Error(), "StateUpcasters") {
			t.Errorf("error %v, want one about StateUpcasters", err)
		}
	}
}

func TestDelayedCommandsAreSampled(t *testing.T) {
	o := newFineFixture(t, saga.After("refund", time.Hour, fineEvents,
		saga.When(func(e saga.Event[finePaid]) (string, fineRefund) { return e.Stream.ID, fineRefund(e.Payload) }), saga.Unless(waivedFine)))
	for _, cents := range []int{1, 2, 3} {
		o.append(fineEvents, fmt.Sprint(cents), finePaid{cents})
		o.await(fmt.Sprint(cents), "true")
	}
	got := ""
	livetest.Check(t, shapecheck.LiveCommands(t.Context(), o.pool, "daybook", "fine.refund", 1, func(p shapecheck.Payload) error {
		got += string(p.Data)
		return nil
	}))
	if want := `{"Cents":1}{"Cents":3}`; got != want {
		t.Errorf("sampled %s, want %s", got, want)
	}
}
