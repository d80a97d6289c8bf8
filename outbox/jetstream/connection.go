package jetstream

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/nats-io/nats.go"
)

// connect connects to NATS, and abandons the attempt when ctx ends. The client takes no context, and waits two seconds
// for each server.
func connect(ctx context.Context, url string, options []nats.Option) (*nats.Conn, error) {
	type result struct {
		conn *nats.Conn
		err  error
	}
	done := make(chan result)
	go func() {
		conn, err := nats.Connect(url, options...)
		select {
		case done <- result{conn, err}:
		case <-ctx.Done():
			conn.Close() // accepts nil
		}
	}()
	select {
	case r := <-done:
		return r.conn, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// request makes one call of the JetStream API. api is a part of the call's subject. The server does not answer a
// forbidden call, but reports the violation to the connection, so request looks there after a timeout.
func request[T any](ctx context.Context, d *driver, api string, call func(context.Context) (T, error)) (T, error) {
	bounded, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	result, err := call(bounded)
	if errors.Is(err, nats.ErrNoResponders) {
		return result, fmt.Errorf("%w: check that JetStream is enabled (nats-server -js)", err)
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		if last := d.js.Conn().LastError(); errors.Is(last, nats.ErrPermissionViolation) && strings.Contains(last.Error(), api) {
			return result, last
		}
	}
	return result, err
}

// disconnectOnWriteError makes the client reconnect after a failed write. Otherwise the client would keep writing after
// a partial message, and each caller would wait for its own write to time out.
func disconnectOnWriteError(o *nats.Options) error {
	switch {
	case o.CustomDialer != nil:
		o.CustomDialer = dialer{o.CustomDialer}
	case o.Dialer != nil:
		o.CustomDialer = dialer{o.Dialer}
	default:
		o.CustomDialer = dialer{&net.Dialer{Timeout: o.Timeout}}
	}
	return nil
}

type dialer struct{ inner nats.CustomDialer }

func (d dialer) Dial(network, address string) (net.Conn, error) {
	conn, err := d.inner.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return socket{conn}, nil
}

// SkipTLSHandshake forwards an optional method of [nats.CustomDialer].
func (d dialer) SkipTLSHandshake() bool {
	inner, ok := d.inner.(interface{ SkipTLSHandshake() bool })
	return ok && inner.SkipTLSHandshake()
}

type socket struct{ net.Conn }

func (s socket) Write(p []byte) (int, error) {
	n, err := s.Conn.Write(p)
	if err != nil {
		_ = s.Close()
	}
	return n, err
}
