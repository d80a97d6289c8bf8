package projection

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/versions"
)

// CatchUp applies the log up to the last event of a token and nothing beyond it, and returns. It is for programs that
// build a read model and end, and for tests that look at one at a certain moment; services call [Runner.Run]. What has
// been applied before stays. When another process works on a projection, CatchUp waits for that one.
//
// A version that is being built counts as complete at the token. If it has reached the active version, it becomes active
// before CatchUp returns, unless it has ManualSwitch. An inactive handler version cannot pass the active one.
//
// The errors are those of [Runner.Run] and [Waiter.WaitFor]. An event that fails is tried again as the configuration says:
// CatchUp waits for that, and ends with a [*ParkedError] when the event waits for people. Sequences that the token does not
// concern may be left set aside; the next runner goes on with them. The zero token is met at once.
func (r *Runner) CatchUp(ctx context.Context, token eventstore.Token) error {
	if token.IsZero() || len(r.defined) == 0 {
		return nil
	}
	var until eventstore.Position
	for _, m := range token.Marks() {
		if m.Position.After(until) {
			until = m.Position
		}
	}
	bounded := &Runner{pool: r.pool, source: consumer.UpTo(r.source, until), inner: r.inner, defined: r.defined, bounded: true}
	refs := make([]Named, len(r.defined))
	for i, d := range r.defined {
		refs[i] = named(d.ref)
	}

	running, stop := context.WithCancel(ctx)
	defer stop()
	waiting, giveUp := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		ended <- bounded.Run(running)
		giveUp() // also when the runner could not begin: then there is nothing to wait for
	}()
	waiter := NewWaiter(r.pool, WaiterConfig{})
	waiter.patient = true // this is who tries again
	reached := waiter.WaitFor(waiting, token, refs...)
	if reached == nil {
		reached = bounded.endAt(waiting, until)
	}
	stop()
	if err := <-ended; err != nil {
		return err
	}
	return reached
}

// endAt waits for the other segments and for any switch that is due, and makes the result readable.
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

type named consumer.Ref

func (n named) ConsumerRef() consumer.Ref { return consumer.Ref(n) }
