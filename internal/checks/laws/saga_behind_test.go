package laws

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// The tests in this file let a saga fall behind its inputs, which must not change its result.

type (
	sagaOffered struct {
		Saga, Key string
		ExpiresAt time.Time
	}
	sagaAccepted struct{ Key string }
	sagaAsk      struct{}
	sagaWithdraw struct{}
)

var sagaOfferEvents = eventstore.NewCatalog(eventstore.TypeOf[sagaOffered]("offer.offered"), eventstore.TypeOf[sagaAccepted]("offer.accepted"))

// sagaMarket is an App whose clock the test moves. The clock is in the past, like that of [sagaApp].
type sagaMarket struct {
	*daybook.App
	t       *testing.T
	pool    *pgxpool.Pool
	skipped atomic.Int64
	offers  *aggregate.Repository[int, any]
}

func sagaNewMarket(t *testing.T) *sagaMarket {
	m := &sagaMarket{t: t, pool: pgtest.New(t)}
	cfg := daybook.Config{Clock: m.now, Logger: slog.New(slog.DiscardHandler)}
	cfg.Sagas.Poll = 20 * time.Millisecond
	m.App = daybook.New(m.pool, cfg)
	t.Cleanup(m.Close)
	m.offers = daybook.Aggregate(m.App, aggregate.Define("offer", func(n int, _ any) int { return n + 1 }, sagaOfferEvents))
	return m
}

func (m *sagaMarket) now() time.Time {
	return time.Now().Add(time.Duration(m.skipped.Load()) - 24*time.Hour)
}

func (m *sagaMarket) record(ctx context.Context, id string, event any) error {
	_, err := m.offers.Handle(ctx, id, func(int) ([]any, error) { return []any{event}, nil })
	return err
}

func (m *sagaMarket) offer(name, key string, expiresIn time.Duration) {
	livetest.Check(m.t, m.record(m.t.Context(), key, sagaOffered{name, key, m.now().Add(expiresIn)}))
}

func (m *sagaMarket) accept(key string) {
	livetest.Check(m.t, m.record(m.t.Context(), key, sagaAccepted{key}))
}

// await returns the latest run of a key once it meets a condition.
func (m *sagaMarket) await(name, key string, meets func(saga.Progress[any]) bool) (p saga.Progress[any]) {
	m.t.Helper()
	livetest.Eventually(m.t, name+" "+key+" advances", func() bool {
		var err error
		p, err = daybook.ReadSaga[any](m.t.Context(), m.App, name, key)
		return err == nil && meets(p)
	})
	return p
}

func (m *sagaMarket) operator() admin.Operator {
	return admin.Operator{DB: m.pool, Actor: "test", Reason: "test"}
}

func (m *sagaMarket) pause(name, key string) {
	_, err := m.operator().Pause(m.t.Context(), admin.Of(name, key))
	livetest.Check(m.t, err)
	livetest.Until(m.t, m.pool, key+" is paused", `SELECT paused_at IS NOT NULL FROM daybook.sagas WHERE saga = $1 AND key = $2`, name, key)
}

func sagaOfferProcess(name string, step saga.Step[sagaOffered]) saga.Definition {
	key := saga.KeyOf(func(e saga.Event[sagaOffered]) string { return sagaKeyIf(e.Payload.Saga == name, e.Payload.Key) })
	return saga.Define(saga.Process[sagaOffered]{
		Name: name, Version: 1, Events: sagaOfferEvents, Steps: []saga.Step[sagaOffered]{step},
		Start: saga.StartOnKey(func(e saga.Event[sagaOffered]) sagaOffered { return e.Payload }, key),
	})
}

func TestSagaAnswerAfterDeadlineAtIsLate(t *testing.T) {
	testscale.Long(t)
	m := sagaNewMarket(t)
	expiry := func(o sagaOffered) time.Time { return o.ExpiresAt }
	accepted := []saga.Answer[sagaOffered]{saga.OnKey(saga.KeyOf(func(e saga.Event[sagaAccepted]) string { return e.Payload.Key }),
		func(o sagaOffered, _ saga.Event[sagaAccepted]) sagaOffered { return o })}
	wait := saga.Step[sagaOffered]{Name: "accept", Do: saga.Wait[sagaOffered](), Earlier: saga.CountEarlier, Succeeded: accepted, NothingToUndo: "only waits"}
	dated, timed := wait, wait
	dated.DeadlineAt, timed.Deadline = expiry, time.Hour
	ask := saga.Step[sagaOffered]{
		Name: "ask", DeadlineAt: expiry, Do: saga.Send(func(o sagaOffered) (string, sagaAsk) { return o.Key, sagaAsk{} }),
		Undo: saga.Send(func(o sagaOffered) (string, sagaWithdraw) { return o.Key, sagaWithdraw{} }),
	}
	reported := ask
	reported.Succeeded = accepted
	m.Sagas(sagaOfferProcess("dated", dated), sagaOfferProcess("timed", timed), sagaOfferProcess("ask", ask), sagaOfferProcess("reported", reported))
	var asked atomic.Int64
	reply := make(chan struct{})
	daybook.Handle(m.App, "ask", func(ctx context.Context, _ string, _ sagaAsk) (bus.Reply, error) {
		asked.Add(1)
		select {
		case <-reply:
		case <-ctx.Done():
		}
		return bus.Reply{}, ctx.Err()
	}, bus.WithoutKey(), bus.CallsOut())
	daybook.Handle(m.App, "withdraw", func(context.Context, string, sagaWithdraw) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey(), bus.CallsOut())
	apptest.Start(t, m.App)

	cases := []struct {
		saga, key              string
		inTime, paused, shifts bool
		want                   saga.Status
	}{
		{saga: "dated", key: "in-time", inTime: true, want: saga.Completed},
		{saga: "dated", key: "late", want: saga.Compensated},
		{saga: "dated", key: "paused-in-time", inTime: true, paused: true, want: saga.Completed},
		{saga: "dated", key: "paused-late", paused: true, want: saga.Compensated},
		{saga: "dated", key: "postponed", paused: true, shifts: true, want: saga.Completed},
		{saga: "timed", key: "duration", want: saga.Completed},
		{saga: "ask", key: "late-reply", want: saga.Compensated},
		{saga: "ask", key: "paused-late-reply", paused: true, want: saga.Compensated},
		{saga: "reported", key: "event-before-late-reply", inTime: true, want: saga.Completed},
	}
	for _, c := range cases {
		m.offer(c.saga, c.key, time.Hour)
		m.await(c.saga, c.key, func(saga.Progress[any]) bool { return true })
		if c.paused {
			m.pause(c.saga, c.key)
		}
	}
	livetest.Eventually(t, "the handlers run", func() bool { return asked.Load() == 3 })
	release := sagaHoldBack(t.Context(), t, m.App, m.pool)
	for _, inTime := range []bool{true, false} {
		for _, c := range cases {
			if c.inTime == inTime {
				m.accept(c.key)
			}
		}
		m.skipped.Add(int64(2 * time.Hour))
	}
	close(reply)
	livetest.Until(t, m.pool, "the replies are recorded", `SELECT count(*) = 3 FROM daybook.operations WHERE state = 'done'`)
	release()
	livetest.Until(t, m.pool, "the paused instances have their answers", `SELECT bool_and(held > 0) FROM daybook.sagas WHERE paused_at IS NOT NULL`)
	for _, c := range cases {
		if c.paused {
			_, err := m.operator().Resume(t.Context(), admin.Of(c.saga, c.key), c.shifts)
			livetest.Check(t, err)
		}
		if p := m.await(c.saga, c.key, func(p saga.Progress[any]) bool { return !p.EndedAt.IsZero() }); p.Status != c.want {
			t.Errorf("%s is %s, want %s", c.key, p.Status, c.want)
		}
	}
}

func TestSagaStartAfterADelayedCommandStartsANewRun(t *testing.T) {
	testscale.Long(t)
	for _, c := range []struct {
		name     string
		stream   string // of the command's event; empty if it has none
		options  []bus.TypeOption
		finishes bool // the handler returns, and the instance is paused before its reply
		want     int
	}{
		{name: "after its event", stream: "seat", want: 2},
		{name: "after its event in another stream", stream: "hall", want: 2},
		{name: "after its event without a key", stream: "seat", options: []bus.TypeOption{bus.WithoutKey()}, want: 2},
		{name: "after its success without an event", options: []bus.TypeOption{bus.WithoutKey()}, finishes: true, want: 2},
		{name: "before its execution", options: []bus.TypeOption{bus.WithoutKey()}, want: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			m := sagaNewMarket(t)
			if c.finishes {
				m.skipped.Store(int64(24 * time.Hour)) // operations have the database's time
			}
			m.Sagas(saga.After("expire", 0, sagaOfferEvents,
				saga.When(func(e saga.Event[sagaOffered]) (string, sagaAsk) { return e.Payload.Key, sagaAsk{} }), saga.Unless(),
				saga.CountFrom(func(e saga.Event[sagaOffered]) time.Time { return e.Payload.ExpiresAt })))
			var calls atomic.Int64
			reply := make(chan struct{})
			daybook.Handle(m.App, "expire", func(ctx context.Context, _ string, _ sagaAsk) (_ bus.Reply, err error) {
				if c.stream != "" {
					err = m.record(ctx, c.stream, sagaAccepted{})
				}
				calls.Add(1)
				select {
				case <-reply:
				case <-ctx.Done():
				}
				return bus.Reply{}, err
			}, append(c.options, bus.CallsOut())...)
			apptest.Start(t, m.App)
			m.offer("", "seat", 0)
			livetest.Eventually(t, "the handler runs", func() bool { return calls.Load() == 1 })
			if c.finishes {
				m.pause("expire", "seat")
				close(reply)
				livetest.Until(t, m.pool, "the reply is buffered", `SELECT held = 1 FROM daybook.sagas`)
			}
			m.offer("", "seat", time.Hour)
			livetest.Until(t, m.pool, "the saga has read the start event", `SELECT max(position) > min(began) FROM daybook.sagas WHERE key = 'seat'`)
			if !c.finishes {
				close(reply)
				livetest.Until(t, m.pool, "the first run ends", `SELECT ended_at IS NOT NULL FROM daybook.sagas WHERE key = 'seat' AND run = 1`)
			}
			m.skipped.Add(int64(2 * time.Hour))
			livetest.Until(t, m.pool, "the last run ends", `SELECT ended_at IS NOT NULL FROM daybook.sagas WHERE key = 'seat' ORDER BY run DESC LIMIT 1`)
			if runs := livetest.QueryValue[int](t, m.pool, `SELECT count(*) FROM daybook.sagas WHERE key = 'seat'`); runs != c.want || calls.Load() != int64(c.want) {
				t.Errorf("got %d runs and %d commands, want %d", runs, calls.Load(), c.want)
			}
			if held := livetest.QueryValue[int](t, m.pool, `SELECT count(*) FROM daybook.sagas WHERE kind = 'held'`); held != 2-c.want {
				t.Errorf("got %d held starts, want %d", held, 2-c.want)
			}
		})
	}
}
