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
