package demand

import (
	"context"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
)

// linger is how long a [Need] outlasts its last holder. It covers the work between two waits of a reader.
const linger = 10 * time.Second

// Need records whether anything in a process needs the notifications of other processes. The zero value is ready to use,
// and safe for concurrent use.
type Need struct {
	mu      sync.Mutex
	holders int
	until   time.Time // the end of the need, if it has no holder
	held    backoff.Signal
}

// Hold makes notifications needed until ten seconds after the first call of release.
func (n *Need) Hold() (release func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.holders++
	n.held.Broadcast()
	released := false
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if !released {
			released = true
			n.holders--
			n.until = time.Now().Add(linger)
		}
	}
}

// Lasts returns the least time for which notifications are still needed, or 0.
func (n *Need) Lasts() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.holders > 0 {
		return linger
	}
	return max(time.Until(n.until), 0)
}

// While calls listen each time that the need begins, with a context that ends with the need. It returns when ctx has ended
// and listen has returned.
func (n *Need) While(ctx context.Context, listen func(context.Context)) {
	for ctx.Err() == nil {
		held := n.held.After(n.held.Generation())
		if n.Lasts() > 0 {
			n.serve(ctx, listen)
			continue
		}
		select {
		case <-ctx.Done():
		case <-held:
		}
	}
}

// serve runs listen until the need or ctx ends.
func (n *Need) serve(ctx context.Context, listen func(context.Context)) {
	var listening sync.WaitGroup
	defer listening.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	listening.Go(func() { listen(ctx) })
	for left := n.Lasts(); left > 0 && ctx.Err() == nil; left = n.Lasts() {
		backoff.Sleep(ctx, left)
	}
}
