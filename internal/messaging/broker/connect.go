package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// ParseURL parses the URL of one server. The first scheme is the default. Errors never quote the URL, because it may
// contain a password.
func ParseURL(text string, schemes ...string) (*url.URL, error) {
	if !strings.Contains(text, "://") {
		text = schemes[0] + "://" + strings.TrimSpace(text)
	}
	u, err := url.Parse(strings.TrimSpace(text))
	// An @ after the host means that part of the password was parsed as the host.
	if err != nil || u.Host == "" || !slices.Contains(schemes, u.Scheme) || strings.Contains(u.EscapedPath()+u.RawQuery+u.Fragment, "@") {
		return nil, fmt.Errorf("invalid URL: use scheme://user:password@host:port with the scheme %s, and percent-encode special characters",
			strings.Join(schemes, " or "))
	}
	return u, nil
}

// ErrClosed is the cause of a call after Close.
var ErrClosed = errors.New("the client is closed")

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
		return c, ErrClosed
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

// DialFunc opens a network connection.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// DialUntil returns a DialFunc whose connections are closed when lifetime ends. Later dials fail.
func DialUntil(lifetime context.Context, dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if lifetime.Err() != nil {
			return nil, net.ErrClosed
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(lifetime, cancel)()
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		tracked := &conn{c, context.AfterFunc(lifetime, func() { _ = c.Close() })}
		if socket, ok := c.(syscall.Conn); ok {
			return socketConn{tracked, socket}, nil
		}
		return tracked, nil
	}
}

type conn struct {
	net.Conn
	forget func() bool
}

// socketConn lets a pool check whether the server has closed an idle connection.
type socketConn struct {
	*conn
	syscall.Conn
}

func (c *conn) Close() error {
	c.forget()
	return c.Conn.Close()
}
