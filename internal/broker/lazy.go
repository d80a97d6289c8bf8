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
	Open func() (C, error)

	mu             sync.Mutex
	client         C
	opened, closed bool
}

// Get returns the client. After an error, the next call tries again.
func (l *Lazy[C]) Get(ctx context.Context) (c C, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		return c, errClosed
	case l.opened:
		return l.client, nil
	case ctx.Err() != nil:
		return c, ctx.Err()
	}
	if c, err = l.Open(); err != nil {
		return c, fmt.Errorf("connect: %w", err)
	}
	l.client, l.opened = c, true
	return c, nil
}

// Close closes the client if it is open.
func (l *Lazy[C]) Close() (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.opened && !l.closed {
		err = l.client.Close()
	}
	l.closed = true
	return err
}
