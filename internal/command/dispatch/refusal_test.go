package dispatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// A refused command passes through the bus once, and its result has the refusal's code and text. Refusals that are
// stored under the key are reported while another command of the batch is still running.
func TestRefusedCommandIsDispatchedOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var mu sync.Mutex
	seen := map[uuid.UUID]int{}
	f.bus = buses.New(buses.Config{Logger: slog.New(slog.DiscardHandler)}, func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
			mu.Lock()
			seen[c.ID]++
			mu.Unlock()
			return next(ctx, c)
		}
	}, bus.Idempotent(f.store))
	errUndeclared := errors.New("undeclared refusal")
	release := make(chan struct{})
	bus.HandleAggregate(f.bus, addType, f.tills, func(c add) string { return c.Till }, func(c add, s till) ([]event, error) {
		if c.N == -2 {
			return nil, errUndeclared
		}
		return c.Decide(s)
	})
	bus.Handle(f.bus, putType, func(ctx context.Context, c put) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, c.Till, add(c).Decide)
		return bus.Reply{}, fmt.Errorf("put: %w", err)
	})
	bus.Handle(f.bus, anythingType, func(ctx context.Context, c anything) (bus.Reply, error) {
		switch c.Text {
		case "slow":
			select {
			case <-release:
			case <-ctx.Done():
			}
			return bus.Reply{}, nil
		case "passing": // a transient error is not a refusal, even if the reply says so
			return bus.Reply{Refused: true}, aggregate.Transient(errUndeclared)
		}
		return bus.Reply{Refused: true, Code: "own"}, errUndeclared
	})
	slow := f.send(anything{"slow"})
	type refusal struct {
		id           uuid.UUID
		code, reason string
	}
	early := []refusal{
		{f.send(add{"a", -1}), "negative", errNegative.Error()},
		{f.send(add{"b", -2}), "", errUndeclared.Error()},
		{f.send(put{"c", -1}), "negative", "put: " + errNegative.Error()},
	}
	own, transient := f.send(anything{"refuse"}), f.send(anything{"passing"})
	f.run(Config{Attempts: 2, Workers: 8, Timeout: 2 * waitTimeout, Lease: time.Minute})
	check := func(want refusal) {
		t.Helper()
		if o := f.awaitState(want.id, bus.OperationRefused); o.Code != want.code || o.Reason != want.reason {
			t.Errorf("got code %q, reason %q, want %+v", o.Code, o.Reason, want)
		}
		mu.Lock()
		defer mu.Unlock()
		if seen[want.id] != 1 {
			t.Errorf("%q went through the bus %d times, want 1", want.reason, seen[want.id])
		}
	}
	for _, want := range early {
		check(want)
	}
	close(release)
	f.awaitState(slow, bus.OperationDone)
	check(refusal{own, "own", errUndeclared.Error()})
	if o := f.awaitState(transient, bus.OperationFailed); o.Code != commands.CodeExhausted {
		t.Errorf("the transient error got code %q, want CodeExhausted", o.Code)
	}
}
