package dispatch

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

func (f *fixture) addWithKey(key string, n int64) bus.Command {
	f.t.Helper()
	c, err := f.bus.Encode(add{key, n}, bus.WithKey(key))
	if err != nil {
		f.t.Fatal(err)
	}
	return c
}

func (f *fixture) enqueueInTx(all ...bus.Command) error {
	return pgx.BeginFunc(f.t.Context(), f.pool, func(tx pgx.Tx) error { return commands.Enqueue(f.t.Context(), tx, all...) })
}

func TestEnqueueRejectsAReusedKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.run(Config{})
	ways := map[string]func(bus.Command) error{
		"tx": func(c bus.Command) error { return f.enqueueInTx(c) },
		"queue": func(c bus.Command) error {
			_, err := f.queue.Enqueue(t.Context(), c)
			return err
		},
	}
	for a, first := range ways {
		for b, second := range ways {
			key := a + " then " + b
			if err := errors.Join(first(f.addWithKey(key, 100)), second(f.addWithKey(key, 100))); err != nil {
				t.Fatalf("%s: %v", key, err)
			}
			if err := second(f.addWithKey(key, 99900)); !errors.Is(err, eventstore.ErrReusedKey) {
				t.Errorf("%s: %v, want ErrReusedKey", key, err)
			}
			f.awaitState(keydetail.OperationID("", key), bus.OperationDone)
			f.exec("UPDATE daybook.operations SET request = ''") // as earlier releases left it
			if err := second(f.addWithKey(key, 100)); err != nil {
				t.Errorf("%s, retry of an old operation: %v", key, err)
			}
			if got := f.numbers(key); len(got) != 1 || got[0] != 100 {
				t.Errorf("%s: the till has %v, want [100]", key, got)
			}
		}
	}
	if err := f.enqueueInTx(f.addWithKey("k", 100), f.addWithKey("k", 99900)); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("in one call: %v, want ErrReusedKey", err)
	}
}

func TestConcurrentEnqueueRejectsAReusedKey(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	other, result := f.addWithKey("k", 99900), make(chan error, 1)
	f.inTx(func(tx pgx.Tx) error {
		err := commands.Enqueue(t.Context(), tx, f.addWithKey("k", 100))
		go func() { result <- f.enqueueInTx(other) }()
		livetest.Eventually(t, "the second transaction waits", func() bool {
			return queryValue[int](f, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'") == 1
		})
		return err
	})
	if err := <-result; !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("%v, want ErrReusedKey", err)
	}
}

// The dispatcher has no handler, so it reads the result from the outcome stored under the key.
func TestUnhandledCommandGetsOnlyItsOwnOutcome(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	type addressed struct{ N int64 }
	bus.Handle(f.bus, bus.TypeOf[addressed]("till.addressed"), func(ctx context.Context, c addressed) (bus.Reply, error) {
		_, err := aggregate.Transact(ctx, f.store, func(work *aggregate.Work) error { return f.tills.In(work, "a").Decide(add{N: c.N}.Decide) })
		return bus.Reply{}, err
	})
	cases := map[string]struct {
		first, second any
		want          bus.OperationState
	}{
		"retry":           {add{"a", 100}, add{"a", 100}, bus.OperationDone},
		"addressed retry": {addressed{100}, addressed{100}, bus.OperationDone},
		"other amount":    {add{"a", 100}, add{"a", 99900}, bus.OperationFailed},
	}
	for key, c := range cases {
		if _, err := f.bus.Send(t.Context(), c.first, bus.WithKey(key), bus.To("a")); err != nil {
			t.Fatal(err)
		}
		f.send(c.second, bus.WithKey(key), bus.To("a"))
	}
	f.bus = buses.New(buses.Config{}, bus.Idempotent(f.store))
	f.run(Config{})
	for key, c := range cases {
		f.awaitState(keydetail.OperationID("", key), c.want)
	}
}
