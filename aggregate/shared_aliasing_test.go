package aggregate_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

// Behind a stopped commit, each command takes its state from the one before it. Between them, units of work fold events
// into such a state and give up. Every result, the cache and the snapshots must have the state of their version.
func TestCommandsOfASharedCommitShareNoState(t *testing.T) {
	t.Parallel()
	s := newBusyShop(t)
	for i, kind := range stateKinds {
		if kind.keeping == notKept { // such commands share no commit
			continue
		}
		t.Run(kind.name, func(t *testing.T) {
			opts := kind.options(s.store.Snapshots())
			c := &clockChain{t: t, kind: kind, store: s.store, clocks: kind.newClocks(s.store, untaggedClockCatalog, opts...)}
			random := rand.New(rand.NewPCG(uint64(i), 0))
			s.gate.closed.Store(true)
			c.startCommand(1)
			<-s.gate.arrived
			for range 6 {
				if random.IntN(2) == 0 {
					c.startAbandoned()
				}
				c.startCommand(1 + random.IntN(3))
			}
			s.gate.open()
			c.running.Wait()
			drain(t, c.clocks.snapshots)

			restarted := kind.newClocks(s.store, untaggedClockCatalog, opts...)
			for what, clocks := range map[string]clocks{"a load": c.clocks, "a load after a restart": restarted} {
				state, version, err := clocks.load(t.Context(), clockID)
				livetest.Check(t, err)
				if version != c.version {
					t.Errorf("%s: got version %d, want %d", what, version, c.version)
				}
				kind.check(t, what, state, version)
			}
		})
	}
}

// clockChain starts commands on one clock. Each method returns once its command has been decided.
type clockChain struct {
	t       *testing.T
	kind    stateKind
	store   aggregate.Store
	clocks  clocks
	running sync.WaitGroup
	version eventstore.Version // after all commands that were started
}

func (c *clockChain) start(command func(decided func())) {
	done := make(chan struct{})
	decided := sync.OnceFunc(func() { close(done) })
	c.running.Go(func() {
		defer decided()
		command(decided)
	})
	<-done
}

func (c *clockChain) startCommand(events int) {
	c.version += eventstore.Version(events)
	c.start(func(decided func()) {
		result, err := c.clocks.handle(c.t.Context(), clockID, func(any) ([]any, error) {
			decided()
			return slices.Repeat([]any{tocked{clockID}}, events), nil
		})
		if err != nil {
			c.t.Error(err)
			return
		}
		c.kind.check(c.t, "the result of a command", result.State, result.Version)
		c.kind.spoil(result.State)
	})
}

func (c *clockChain) startAbandoned() {
	c.start(func(decided func()) {
		_, err := aggregate.Transact(c.t.Context(), c.store, func(w *aggregate.Work) error {
			defer decided()
			if err := c.clocks.decide(w, clockID, []any{tocked{clockID}}); err != nil {
				return err
			}
			state, version, err := c.clocks.state(w, clockID)
			if err != nil {
				return err
			}
			c.kind.check(c.t, "the state of a member", state, version)
			c.kind.spoil(state)
			return errGivenUp
		})
		if !errors.Is(err, errGivenUp) {
			c.t.Errorf("got %v, want errGivenUp", err)
		}
	})
}
