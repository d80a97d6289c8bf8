package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
)

var errClosed = errors.New("the client is closed")

// Lazy opens a client on first use. It is safe for concurrent use.
type Lazy[C io.Closer] struct {
	// Open receives the context of the Get that calls it. The client must outlive that context.
	Open func(context.Context) (C, error)

	mu             sync.Mutex
	opening        chan struct{} // closed when the running Open returns
	client         C
	opened, closed bool
}

// Get returns the client. After an error, the next call tries again. Only one call opens at a time; the others wait
// until their context ends.
func (l *Lazy[C]) Get(ctx context.Context) (c C, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.opening != nil && ctx.Err() == nil {
		l.wait(ctx)
	}
	switch {
	case l.closed:
		return c, errClosed
	case l.opened:
		return l.client, nil
	case ctx.Err() != nil:
		return c, context.Cause(ctx)
	}
	if c, err = l.open(ctx); err != nil {
		return c, fmt.Errorf("connect: %w", err)
	}
	l.client, l.opened = c, true
	return c, nil
}

// open calls Open with l.mu released.
func (l *Lazy[C]) open(ctx context.Context) (C, error) {
	l.opening = make(chan struct{})
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		close(l.opening)
		l.opening = nil
	}()
	return l.Open(ctx)
}

// wait waits for the running Open with l.mu released.
func (l *Lazy[C]) wait(ctx context.Context) {
	opening := l.opening
	l.mu.Unlock()
	defer l.mu.Lock()
	select {
	case <-opening:
	case <-ctx.Done():
	}
}

// Close waits for a running Open, and closes the client if it is open.
func (l *Lazy[C]) Close() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.opening != nil {
		l.wait(context.Background())
	}
	if l.opened && !l.closed {
		err = l.client.Close()
	}
	l.closed = true
	return err
}
