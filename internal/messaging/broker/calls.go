package broker

import (
	"context"
	"sync"
)

// Calls runs functions that a context cannot interrupt, so that their callers can stop waiting. It is safe for
// concurrent use.
type Calls struct {
	slots   chan struct{}
	running sync.WaitGroup
}

// NewCalls returns Calls that run at most limit functions at once, including those whose callers have stopped waiting.
func NewCalls(limit int) *Calls { return &Calls{slots: make(chan struct{}, limit)} }

// Do runs f and returns its result. If ctx ends first, Do returns its cause, and f may still be running.
func (c *Calls) Do(ctx context.Context, f func() error) error {
	select {
	case c.slots <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	result := make(chan error, 1)
	c.running.Go(func() {
		defer func() { <-c.slots }()
		result <- f()
	})
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Wait waits until all functions have returned. Close their connections first, so that they fail.
func (c *Calls) Wait() { c.running.Wait() }

// callGroup tracks running operations so that Close can cancel them and wait.
type callGroup struct {
	mu      sync.Mutex
	closed  bool
	cancels map[context.Context]context.CancelCauseFunc
	running sync.WaitGroup
}

// start registers an operation until done is called. After close, the returned context is already cancelled.
func (c *callGroup) start(ctx context.Context) (_ context.Context, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		cancel(ErrClosed)
		return ctx, func() {}
	}
	if c.cancels == nil {
		c.cancels = map[context.Context]context.CancelCauseFunc{}
	}
	c.cancels[ctx] = cancel
	c.running.Add(1)
	return ctx, func() {
		cancel(nil)
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.cancels, ctx)
		c.running.Done()
	}
}

func (c *callGroup) close() {
	c.mu.Lock()
	c.closed = true
	for _, cancel := range c.cancels {
		cancel(ErrClosed)
	}
	c.mu.Unlock()
	c.running.Wait()
}
