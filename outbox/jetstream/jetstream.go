// Package jetstream connects Daybook to NATS JetStream. Pass the broker to App.Publish, App.Subscribe or App.Inbox:
//
//	broker, err := jetstream.New("nats://localhost:4222", jetstream.Config{})
//	if err != nil {
//		return err
//	}
//	defer broker.Close()
//	app.Publish("orders", broker)
//
// A topic is one subject. If no stream covers it, one is created that keeps messages on disk for seven days. Existing
// streams are never changed. A durable subscriber refuses a stream that keeps fewer than 1,000 messages.
package jetstream

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

// Config configures [New]. The zero value works.
type Config struct {
	// TLS enables TLS with these settings, such as a private CA or a client certificate.
	TLS *tls.Config
	// Options are applied last, for example [nats.UserCredentials].
	Options []nats.Option
	// Replicas is the number of replicas of a created stream. The default is 3 in a cluster, and otherwise 1.
	Replicas int
	// NoCreate makes a missing stream an error.
	NoCreate bool
}

// New returns a broker that connects on first use. url is nats://user:password@host:port, or tls://… for TLS. Separate
// several servers with commas.
func New(url string, cfg Config) (outbox.Broker, error) {
	for server := range strings.SplitSeq(strings.TrimRight(url, ", "), ",") {
		if _, err := broker.ParseURL(server, "nats", "tls", "ws", "wss"); err != nil {
			return nil, fmt.Errorf("jetstream: %w", err)
		}
	}
	if cfg.Replicas < 0 || cfg.Replicas > 5 {
		return nil, fmt.Errorf("jetstream: Config.Replicas: %d: use 1 to 5, or 0 for the default", cfg.Replicas)
	}
	options := []nats.Option{
		nats.MaxReconnects(-1), nats.IgnoreAuthErrorAbort(), // by default the client gives up permanently
		nats.ReconnectWait(250 * time.Millisecond),
		nats.ReconnectBufSize(-1), // a buffered message could arrive after the relay's retry
		// A blocked write holds the connection's lock, so no call can honour its context until the write ends.
		nats.FlusherTimeout(requestTimeout),
	}
	if cfg.TLS != nil {
		options = append(options, nats.Secure(cfg.TLS))
	}
	options = append(options, cfg.Options...)
	client := broker.Dial("jetstream", Classify, func(ctx context.Context) (broker.Driver, error) {
		d := &driver{cfg: cfg}
		conn, err := connect(ctx, url, append(slices.Clip(options), d.dialer.install))
		if errors.Is(err, nats.ErrNoServers) && d.dialer.lastError() != nil {
			err = fmt.Errorf("%w: %w", err, d.dialer.lastError())
		}
		if err != nil {
			return nil, err
		}
		logError := conn.ErrorHandler()
		conn.SetErrorHandler(func(conn *nats.Conn, s *nats.Subscription, err error) {
			d.pullers.Range(func(p, _ any) bool { p.(*puller).noteViolation(err); return true })
			logError(conn, s, err)
		})
		if d.js, err = jetstream.New(conn); err == nil {
			d.publisher, err = conn.JetStream()
		}
		if err != nil {
			conn.Close()
			return nil, err
		}
		return d, nil
	})
	client.Lanes = lanes
	return client, nil
}

// lanes lets a relay keep one message in flight for each partition of a default store. Two messages of a partition
// cannot be in flight together, because the server may refuse the first and store the second.
const lanes = 64

// requestTimeout is short because a request to a lost leader is never answered.
const requestTimeout = 3 * time.Second

type driver struct {
	publisher nats.JetStream // returns the same error types as watermill-nats, so Classify fits both
	js        jetstream.JetStream
	cfg       Config
	dialer    dialer
	pullers   sync.Map // the running pullers are the keys
}

// disconnected returns why the client is reconnecting, or nil if it is not.
func (d *driver) disconnected() error {
	conn := d.js.Conn()
	if !conn.IsReconnecting() {
		return nil
	}
	return fmt.Errorf("reconnect: %w", cmp.Or(d.dialer.lastError(), conn.LastError(), nats.ErrDisconnected))
}

// explain adds the cause to the error of a call without a connection, for which the client blames its buffer.
func (d *driver) explain(err error) error {
	if cause := d.disconnected(); cause != nil && (errors.Is(err, nats.ErrReconnectBufExceeded) || errors.Is(err, context.DeadlineExceeded)) {
		return fmt.Errorf("%w (%w)", cause, err)
	}
	return err
}

func (d *driver) Publish(ctx context.Context, topic string, messages []*message.Message) error {
	for _, msg := range messages {
		err := d.send(ctx, topic, msg)
		if errors.Is(err, nats.ErrNoStreamResponse) { // no stream, or a stream without a leader
			if _, err = d.ensureStream(ctx, topic); err == nil {
				err = d.send(ctx, topic, msg)
			}
		}
		if err != nil {
			return d.explain(err)
		}
	}
	return nil
}

// send publishes one message. It sets no deduplication ID, because after a leader change the server could reject
// retries for two minutes.
func (d *driver) send(ctx context.Context, topic string, msg *message.Message) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	out := &nats.Msg{Subject: broker.NATSSubject(topic), Header: headerOf(msg), Data: msg.Payload}
	reply, err := d.js.Conn().RequestMsgWithContext(ctx, out)
	switch {
	case errors.Is(err, nats.ErrNoResponders): // no stream has the message; the client's retries outlast a short election
		_, err = d.publisher.PublishMsg(out, nats.Context(ctx))
	case err == nil:
		err = refusalIn(reply.Data)
	}
	return err
}

// headerOf returns the header of msg. Its values share one allocation.
func headerOf(msg *message.Message) nats.Header {
	header, values := make(nats.Header, 1+len(msg.Metadata)), make([]string, 1, 1+len(msg.Metadata))
	values[0], header[broker.UUIDHeader] = msg.UUID, values[:1:1]
	for name, value := range msg.Metadata {
		values = append(values, value)
		header[name] = slices.Clip(values[len(values)-1:])
	}
	return header
}

// refusalIn returns the error in the reply to a publish, as [nats.JetStream.PublishMsg] would.
func refusalIn(reply []byte) error {
	if bytes.HasPrefix(reply, []byte(`{"stream":"`)) && bytes.Contains(reply, []byte(`"seq":`)) && !bytes.Contains(reply, []byte(`"error"`)) {
		return nil // the usual acknowledgement needs no decoding
	}
	var ack struct {
		Error  *nats.APIError
		Stream string
	}
	switch err := json.Unmarshal(reply, &ack); {
	case err == nil && ack.Error != nil:
		return ack.Error
	case err != nil, ack.Stream == "":
		return nats.ErrInvalidJSAck
	}
	return nil
}

// ensureStream returns the name of the stream that covers a topic, and creates the stream if there is none.
func (d *driver) ensureStream(ctx context.Context, topic string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	name, err := d.js.StreamNameBySubject(ctx, broker.NATSSubject(topic))
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return "", fmt.Errorf("%w: check that JetStream is enabled (nats-server -js)", err)
	case !errors.Is(err, jetstream.ErrStreamNotFound):
		return name, err
	case d.cfg.NoCreate:
		return "", fmt.Errorf("%w: create the stream", nats.ErrNoMatchingStream)
	}
	cfg := jetstream.StreamConfig{
		Name: broker.NATSName(topic), Subjects: []string{broker.NATSSubject(topic)},
		Storage: jetstream.FileStorage, MaxAge: broker.Retention, Replicas: d.cfg.Replicas,
	}
	if cfg.Replicas == 0 && d.js.Conn().ConnectedClusterName() != "" {
		cfg.Replicas = 3
	}
	if _, err := d.js.CreateStream(ctx, cfg); err != nil {
		return "", fmt.Errorf("create stream %q with Config.Replicas %d: %w", cfg.Name, max(cfg.Replicas, 1), err)
	}
	return cfg.Name, nil
}

func (d *driver) Close() error {
	d.js.Conn().Close()
	return nil
}

// Error codes of the server that the client has no names for.
const (
	tooLarge        nats.ErrorCode = 10054 // the stream's MaxMsgSize
	storeFailed     nats.ErrorCode = 10077 // the description has the cause
	headersTooLarge nats.ErrorCode = 10097 // 64 KiB
)

// Classify reports whether a publish error is caused by the message or by the environment.
func Classify(err error) eventstore.FailureKind {
	var api *nats.APIError
	switch {
	case errors.Is(err, nats.ErrMaxPayload), errors.Is(err, nats.ErrBadSubject), errors.Is(err, nats.ErrBadHeaderMsg),
		errors.Is(err, nats.ErrNoMatchingStream):
		return eventstore.Permanent
	case errors.As(err, &api) && (api.ErrorCode == tooLarge || api.ErrorCode == headersTooLarge ||
		api.ErrorCode == storeFailed && api.Description == "message too large"):
		return eventstore.Permanent
	}
	return eventstore.Environment // timeouts, no connection, no leader, no space
}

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
		if last := d.js.Conn().LastError(); errors.Is(last, nats.ErrPermissionViolation) && (strings.Contains(last.Error(), api) || strings.Contains(last.Error(), "Subscription to")) {
			return result, last
		}
		err = fmt.Errorf("the server did not answer within %v: %w", requestTimeout, err)
	}
	if err != nil {
		err = d.explain(err)
	}
	return result, err
}

// dialer retains the result of the last dial, which the client discards. Its sockets close after a failed write, so that
// the client reconnects. Otherwise the client would keep writing after a partial message, and each caller would wait for
// its own write to time out.
type dialer struct {
	inner nats.CustomDialer
	last  atomic.Pointer[error]
}

// install is the [nats.Option] that wraps the configured dialer.
func (d *dialer) install(o *nats.Options) error {
	switch {
	case o.CustomDialer != nil:
		d.inner = o.CustomDialer
	case o.Dialer != nil:
		d.inner = o.Dialer
	default:
		d.inner = &net.Dialer{Timeout: o.Timeout}
	}
	o.CustomDialer = d
	return nil
}

func (d *dialer) Dial(network, address string) (net.Conn, error) {
	conn, err := d.inner.Dial(network, address)
	if d.last.Store(&err); err != nil {
		return nil, err
	}
	return socket{conn}, nil
}

func (d *dialer) lastError() error {
	if err := d.last.Load(); err != nil {
		return *err
	}
	return nil
}

// SkipTLSHandshake forwards an optional method of [nats.CustomDialer].
func (d *dialer) SkipTLSHandshake() bool {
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
