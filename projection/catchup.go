package projection

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/versions"
)

// CatchUp applies the log up to the last event of token, but no further, and returns. Use it in programs that build a
// read model and exit, and in tests that inspect a read model at a known point. Services call [Runner.Run] instead.
// Events that were applied earlier stay applied, and the zero token returns immediately. If another process runs a
// projection, CatchUp waits for that process.
//
// A version that is being built counts as complete at the token. If it has reached the active version, it becomes
// active before CatchUp returns, unless it has ManualSwitch. An inactive handler version cannot pass the active one.
//
// CatchUp returns the errors of [Runner.Run] and [Waiter.WaitFor]. It waits for the retries of a failed event, and
// returns a [*ParkedError] if the event is parked. Partition keys that do not affect the token may remain blocked, and
// are left to the next runner.
func (r *Runner) CatchUp(ctx context.Context, token eventstore.Token) error {
	if token.IsZero() || len(r.defined) == 0 {
		return nil
	}
	until := slices.MaxFunc(token.Marks(), func(a, b eventstore.Mark) int { return a.Position.Compare(b.Position) }).Position
	bounded := &Runner{pool: r.pool, source: consumer.UpTo(r.source, until), cfg: r.cfg, defined: r.defined, bounded: true}
	refs := make([]Named, len(r.defined))
	for i, d := range r.defined {
		refs[i] = named(d.ref)
	}

	running, stop := context.WithCancel(ctx)
	defer stop()
	waiting, stopWaiting := context.WithCancel(ctx)
	runErr := make(chan error, 1)
	go func() {
		runErr <- bounded.Run(running)
		stopWaiting() // ends the wait if the runner failed to start
	}()
	waiter := NewWaiter(r.pool, WaiterConfig{})
	waiter.catchingUp = true // the runner above performs the retries
	waitErr := waiter.WaitFor(waiting, token, refs...)
	if waitErr == nil {
		waitErr = bounded.endAt(waiting, until)
	}
	stop()
	if err := <-runErr; err != nil {
		return err
	}
	return waitErr
}

// endAt waits for the other segments and for any due switch, and makes the result readable.
func (r *Runner) endAt(ctx context.Context, until eventstore.Position) error {
	for delay := (backoff.Exponential{Min: time.Millisecond, Max: fastPoll}); ; delay.Sleep(ctx) {
		if s := r.supervisor.Load(); s != nil { // the heartbeat is stored
			if done, err := versions.EndAt(ctx, r.pool, r.refs(), until.Ordinal()); done || err != nil {
				return err
			}
			s.pollSoon()
		} else if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// named implements [Named] for a bare reference.
type named consumer.Ref

func (n named) ConsumerRef() consumer.Ref { return consumer.Ref(n) }
