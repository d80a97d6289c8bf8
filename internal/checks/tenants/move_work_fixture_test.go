package tenants

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
	sagaadmin "github.com/daybook-go/daybook/saga/admin"
)

type (
	tripGuest struct {
		Guest string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
	tripBooked    tripGuest
	tripConfirmed tripGuest
	tripMail      tripGuest
	tripJob       struct{ Name string }
	tripState     struct {
		ID    string
		Guest string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
)

var tripEvents = eventstore.NewCatalog(eventstore.TypeOf[tripBooked]("trip.booked"), eventstore.TypeOf[tripConfirmed]("trip.confirmed"))

// tripWorld has two shards, and a provider that records its calls.
type tripWorld struct {
	*daybook.Shards
	pools shardsPools

	mu      sync.Mutex
	calls   map[string][]string
	answers map[string]func() error // by the name of the call; the others succeed
}

func (w *tripWorld) call(name, detail string) error {
	w.mu.Lock()
	w.calls[name] = append(w.calls[name], detail)
	answer := w.answers[name]
	w.mu.Unlock()
	if answer == nil {
		return nil
	}
	return answer()
}

func (w *tripWorld) answer(with func() error, names ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range names {
		w.answers[name] = with
	}
}

func tripLater() error { return bus.RetryAfter(time.Hour, errors.New("busy")) }
func tripNever() error { return bus.Permanent(errors.New("no")) }

// await returns the details of the calls of a name, once there are at least n.
func (w *tripWorld) await(t *testing.T, name string, n int) (details []string) {
	t.Helper()
	livetest.Eventually(t, "the call "+name, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		details = slices.Clone(w.calls[name])
		return len(details) >= n
	})
	return details
}

func (w *tripWorld) want(t *testing.T, name string, want ...string) {
	t.Helper()
	if got := w.await(t, name, len(want)); !slices.Equal(got, want) {
		t.Errorf("%s: got the calls %q, want %q", name, got, want)
	}
}

// register defines a trip that is charged, waits for its confirmation, and is refunded because it cannot start.
func (w *tripWorld) register(app *daybook.App) {
	trips := daybook.Aggregate(app, aggregate.Define("trip", func(n int, _ any) int { return n }, tripEvents))
	daybook.Command(app, "trip.book", trips, func(c tripBooked, _ int) ([]any, error) { return []any{c}, nil })
	daybook.Command(app, "trip.confirm", trips, func(c tripConfirmed, _ int) ([]any, error) { return []any{c}, nil })
	daybook.Handle(app, "trip.mail", func(_ context.Context, id string, c tripMail) (bus.Reply, error) {
		return bus.Reply{}, w.call("remind "+id, c.Email)
	}, bus.WithoutKey())
	daybook.Handle(app, "trip.job", func(ctx context.Context, target string, c tripJob) (bus.Reply, error) {
		if err := w.call(c.Name, "tried"); err != nil {
			return bus.Reply{}, err
		}
		_, err := trips.Handle(ctx, target, func(int) ([]any, error) { return nil, nil }) // uses the idempotency key
		return bus.Reply{}, errors.Join(err, w.call(target, c.Name))
	})
	call := func(name string, detail func(tripState, saga.Invocation) string) saga.Command[tripState] {
		return saga.Call(func(_ context.Context, s tripState, in saga.Invocation) (struct{}, error) {
			return struct{}{}, w.call(name+" "+s.ID, detail(s, in))
		}, nil)
	}
	confirmed := saga.OnKey(saga.KeyOf(func(e saga.Event[tripConfirmed]) string { return e.Stream.ID }),
		func(s tripState, e saga.Event[tripConfirmed]) tripState {
			return tripState{s.ID, e.Payload.Guest, e.Payload.Email}
		})
	app.Sagas(
		saga.Define(saga.Process[tripState]{
			Name: "trip", Version: 1, Events: tripEvents,
			Start: saga.StartOn(func(e saga.Event[tripBooked]) tripState {
				return tripState{e.Stream.ID, e.Payload.Guest, e.Payload.Email}
			}),
			Steps: []saga.Step[tripState]{
				{
					Name: "charge",
					Do:   call("charge", func(_ tripState, in saga.Invocation) string { return in.Key }),
					Undo: call("refund", func(s tripState, in saga.Invocation) string { return in.Undoes + " " + s.Email }),
				},
				{Name: "confirm", Do: saga.Wait[tripState](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "only waits", Succeeded: []saga.Answer[tripState]{confirmed}},
				{Name: "start", Do: saga.Wait[tripState](), Earlier: saga.CountEarlier, Deadline: time.Millisecond, NothingToUndo: "only waits", Succeeded: []saga.Answer[tripState]{
					saga.OnKey(saga.KeyOf(func(saga.Event[tripBooked]) string { return "" }), func(s tripState, _ saga.Event[tripBooked]) tripState { return s }),
				}},
			},
		}),
		saga.CallOn("welcome", tripEvents, func(_ context.Context, e saga.Event[tripBooked], in saga.Invocation) error {
			return w.call("welcome "+e.Stream.ID, in.Key+" "+e.Payload.Email)
		}),
		saga.After("remind", time.Hour, tripEvents,
			saga.When(func(e saga.Event[tripBooked]) (string, tripMail) { return e.Stream.ID, tripMail(e.Payload) }), saga.Unless()))
}

// tripTenant is a tenant of a tripWorld, which begins on s1.
type tripTenant struct {
	*tripWorld
	t    *testing.T
	ctx  context.Context
	name string
	pool *pgxpool.Pool
}

func (w *tripWorld) add(t *testing.T, name string) *tripTenant {
	livetest.Check(t, w.Add(t.Context(), name, "s1"))
	return &tripTenant{w, t, daybook.WithTenant(t.Context(), name), name, w.pools["s1"]}
}

func (x *tripTenant) send(id string, command any, opts ...bus.SendOption) {
	x.t.Helper()
	_, err := x.Send(x.ctx, id, command, opts...)
	livetest.Check(x.t, err)
}

func (x *tripTenant) enqueue(target, name string) uuid.UUID {
	x.t.Helper()
	id, err := x.Enqueue(x.ctx, target, tripJob{name})
	livetest.Check(x.t, err)
	return id
}

func (x *tripTenant) moveTo(shard string) {
	x.t.Helper()
	livetest.Check(x.t, x.Move(x.t.Context(), x.name, shard))
	x.pool = x.pools[shard]
}

// until waits for a condition on the tenant $1 in its store.
func (x *tripTenant) until(description, sql string) {
	x.t.Helper()
	livetest.Until(x.t, x.pool, description, sql, x.name)
}

func (x *tripTenant) awaitRetries(n int) {
	x.t.Helper()
	livetest.Until(x.t, x.pool, "commands wait for their retries", `
SELECT count(*) = $2 FROM daybook.queued_commands WHERE owner = $1 AND failures > 0 AND due_at > now() + interval '30 minutes'`, x.name, n)
}

func (x *tripTenant) endBackoffs() {
	livetest.Exec(x.t, x.pool, `UPDATE daybook.queued_commands SET due_at = clock_timestamp() + interval '1 second' WHERE owner = $1 AND due_at IS NOT NULL`, x.name)
}

func (x *tripTenant) commands() commandadmin.Admin {
	return commandadmin.Admin{DB: x.pool, Schema: "daybook"}
}

func (x *tripTenant) sagas() sagaadmin.Operator {
	return sagaadmin.Operator{DB: x.pool, Actor: "ops", Reason: "test"}
}
