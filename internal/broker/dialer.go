package broker

import (
	"context"
	"net"
	"syscall"
)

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
