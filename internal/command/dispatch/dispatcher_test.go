package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
)

// Commands are sent to several tills, through the queue and in the caller's transactions. Each takes effect once, in
// order per till.
func TestCommandsRunOnceAndInOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.run(Config{BatchSize: 7})
	const tills, each = 5, 20
	var last []uuid.UUID
	for n := range each {
		for id := range tills {
			c, err := f.bus.Encode(add{fmt.Sprint(id), int64(n + 1)}, bus.ReplyTo("replies"))
			if err != nil {
				t.Fatal(err)
			}
			if n%2 == 0 {
				f.inTx(func(tx pgx.Tx) error { return commands.Enqueue(t.Context(), tx, c) })
			} else if _, err := f.queue.Enqueue(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			if n == each-1 {
				last = append(last, c.ID)
			}
		}
	}
	for _, id := range last {
		o := f.awaitState(id, bus.OperationDone)
		if o.Version != each || o.Stream.Category != "till" || o.Token.IsZero() || o.Progress != 1 || o.FinishedAt.IsZero() || o.StartedAt.IsZero() {
			t.Errorf("got operation %+v, want the last version, a token, full progress and times", o)
		}
	}
	for id := range tills {
		f.wantNumbers(fmt.Sprint(id), each)
	}
	replies := f.replies("replies")
	if len(replies) != tills*each {
		t.Errorf("got %d replies, want %d", len(replies), tills*each)
	}
	for id, r := range replies {
		if r.State != bus.OperationDone || r.Stream == "" || r.Version == 0 || r.Token == "" {
			t.Errorf("the reply to %s is %+v, want done with a stream, version and token", id, r)
		}
	}
}

// Each kind of result appears in both the operation and the reply.
func TestResultsReachOperationAndReply(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	var log livetest.LogBuffer
	errService := errors.New("the service did not answer")
	f.onAnything(func(_ context.Context, c anything) (bus.Reply, error) {
		switch c.Text {
		case "panic":
			panic("a secret")
		case "transient":
			return bus.Reply{}, aggregate.Transient(errService)
		case "not valid":
			return bus.Reply{}, fmt.Errorf("anything: %w", &bus.InvalidCommandError{Type: "test.anything", Err: errors.New("cents must be positive")})
		case "unstorable":
			return bus.Reply{}, &eventstore.InvalidError{Field: "event.Data", Reason: "is too long"}
		case "refuse":
			return bus.Reply{Refused: true}, errors.New("not today")
		case "result":
			return bus.Reply{Result: struct{ A int }{7}}, nil
		case "bytes":
			return bus.Reply{Result: []byte{1, 2}}, nil
		case "hostile":
			return bus.Reply{Refused: true}, errors.New("nul \x00, broken \xff, " + strings.Repeat("é", 10_000))
		case "bad stream":
			return bus.Reply{Stream: eventstore.StreamID{Category: "a\x00", ID: "\xff"}}, nil
		case "huge":
			return bus.Reply{Result: make([]byte, 2<<20)}, nil
		}
		return bus.Reply{}, nil
	})
	f.run(Config{Attempts: 3, Logger: log.Logger()})
	raw := func(change func(*bus.Command)) uuid.UUID {
		t.Helper()
		c, err := f.bus.Encode(add{"raw", 1}, bus.ReplyTo("replies"))
		if err != nil {
			t.Fatal(err)
		}
		change(&c)
		id, err := f.queue.Enqueue(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	for name, test := range map[string]struct {
		send         func() uuid.UUID
		state        bus.OperationState
		code, reason string
		result       string
	}{
		"refused": {func() uuid.UUID { return f.send(add{"a", -1}, bus.ReplyTo("replies")) }, bus.OperationRefused, "negative", errNegative.Error(), ""},
		"expired": {func() uuid.UUID { return f.send(add{"b", 1}, bus.WithDeadline(time.Now()), bus.ReplyTo("replies")) }, bus.OperationExpired, "", "expired", ""},
		"version": {func() uuid.UUID {
			return f.send(add{"c", 1}, bus.IfVersion(eventstore.Exactly(9)), bus.ReplyTo("replies"))
		}, bus.OperationRefused, commands.CodeVersion, "version", ""},
		"unknown":            {func() uuid.UUID { return raw(func(c *bus.Command) { c.Type = "till.unknown" }) }, bus.OperationFailed, commands.CodeUnknownType, "till.unknown", ""},
		"garbage":            {func() uuid.UUID { return raw(func(c *bus.Command) { c.Data = []byte("garbage") }) }, bus.OperationFailed, commands.CodeInvalid, "", ""},
		"codec":              {func() uuid.UUID { return raw(func(c *bus.Command) { c.ContentType = "text/x" }) }, bus.OperationFailed, commands.CodeInvalid, "text/x", ""},
		"panic":              {func() uuid.UUID { return f.send(anything{"panic"}, bus.ReplyTo("replies")) }, bus.OperationFailed, commands.CodePanic, "", ""},
		"transient":          {func() uuid.UUID { return f.send(anything{"transient"}, bus.ReplyTo("replies")) }, bus.OperationFailed, commands.CodeExhausted, errService.Error(), ""},
		"not valid":          {func() uuid.UUID { return f.send(anything{"not valid"}, bus.ReplyTo("replies")) }, bus.OperationFailed, commands.CodeInvalid, "^cents must be positive", ""},
		"unstorable":         {func() uuid.UUID { return f.send(anything{"unstorable"}, bus.ReplyTo("replies")) }, bus.OperationFailed, commands.CodeUnstorable, "event.Data", ""},
		"refused by handler": {func() uuid.UUID { return f.send(anything{"refuse"}, bus.ReplyTo("replies")) }, bus.OperationRefused, "", "not today", ""},
		"result":             {func() uuid.UUID { return f.send(anything{"result"}, bus.ReplyTo("replies")) }, bus.OperationDone, "", "", `{"A":7}`},
		"bytes":              {func() uuid.UUID { return f.send(anything{"bytes"}, bus.ReplyTo("replies")) }, bus.OperationDone, "", "", "\x01\x02"},
		"hostile":            {func() uuid.UUID { return f.send(anything{"hostile"}, bus.ReplyTo("replies")) }, bus.OperationRefused, "", "broken", ""},
		"bad stream":         {func() uuid.UUID { return f.send(anything{"bad stream"}, bus.ReplyTo("replies")) }, bus.OperationDone, "", "", ""},
		"huge":               {func() uuid.UUID { return f.send(anything{"huge"}, bus.ReplyTo("replies")) }, bus.OperationDone, "", "more than 1 MiB", ""},
	} {
		t.Run(name, func(t *testing.T) {
			id := test.send()
			o := f.awaitState(id, test.state)
			if o.Code != test.code || !strings.Contains("^"+o.Reason, test.reason) || string(o.Result) != test.result {
				t.Errorf("got code %q, reason %q, result %q; want %q, %q, %q", o.Code, o.Reason, o.Result, test.code, test.reason, test.result)
			}
			if strings.Contains(o.Reason, "secret") || len(o.Reason) > maxReason {
				t.Errorf("the reason leaks the panic value or is too long: %.200q", o.Reason)
			}
			r, replied := f.replies("replies")[id]
			if !replied || r.State != o.State || r.Code != o.Code || r.Reason != o.Reason || string(r.Result) != string(o.Result) || r.Version != o.Version {
				t.Errorf("reply %+v does not match operation %+v", r, o)
			}
		})
	}
	if got := f.numbers("b"); len(got) != 0 {
		t.Errorf("an expired command has added %v", got)
	}
	if !strings.Contains(log.String(), commands.CodePanic) {
		t.Errorf("the log does not mention the panic:\n%s", log.String())
	}
}

func TestNewDispatcherRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	_, err := NewDispatcher(f.pool, Local(f.store.Outbox()), f.bus, Config{Workers: -1, Attempts: -1, Timeout: -1, Lease: 1})
	if err == nil {
		t.Fatal("NewDispatcher succeeded, want an error")
	}
	for _, part := range []string{"Config.Workers", "Config.Attempts", "Config.Timeout", "Config.Lease"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("%v\ndoes not name %s", err, part)
		}
	}
}

// A handler that ignores its idempotency key fails its command.
func TestHandlerThatIgnoresKeyFails(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	type loose struct{ A int }
	looseType := bus.TypeOf[loose]("test.loose")
	bus.Handle(f.bus, looseType, func(context.Context, loose) (bus.Reply, error) { return bus.Reply{}, nil })
	d := f.dispatcher(nil, Config{})
	f.start(d)
	if o := f.awaitState(f.send(loose{1}), bus.OperationFailed); o.Code != commands.CodeKeyUnused {
		t.Errorf("got code %q (%s), want CodeKeyUnused", o.Code, o.Reason)
	}
	f.awaitState(f.send(add{"a", 1}), bus.OperationDone)
}
