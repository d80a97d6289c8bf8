package bus_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func TestSendRoutesByGoType(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	reply, err := f.Send(t.Context(), payIn{"1", 100})
	if err != nil || reply.Version != 1 || reply.Stream != tillType.Stream("1") || reply.Attempts != 1 || reply.Token.IsZero() {
		t.Fatalf("got %+v, %v; want version 1 of till 1, one attempt and a token", reply, err)
	}
	reply, err = f.Send(t.Context(), payOut{"1", 101})
	if err != errEmpty || !reply.Refused || reply.Version != 1 {
		t.Fatalf("got %+v, %v; want a refusal at version 1", reply, err)
	}
	if got, want := f.Types(), []string{"test.anything", "till.pay-in", "till.pay-out"}; !cmp.Equal(got, want) {
		t.Fatalf("got types %v, want %v", got, want)
	}
}

func TestUnroutableCommandsSkipMiddleware(t *testing.T) {
	f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware {
		return []bus.Middleware{func(bus.Handler) bus.Handler {
			return func(context.Context, *bus.Command) (bus.Reply, error) {
				t.Error("middleware saw a command without a handler")
				return bus.Reply{}, nil
			}
		}}
	})
	type unregistered struct{}
	for name, tc := range map[string]struct {
		send func() error
		want error
		text string
	}{
		"an unknown Go type":       {func() error { _, err := f.Send(t.Context(), unregistered{}); return err }, bus.ErrUnknownCommand, "bus_test.unregistered"},
		"nil":                      {func() error { _, err := f.Send(t.Context(), nil); return err }, bus.ErrUnknownCommand, "nil"},
		"a pointer":                {func() error { _, err := f.Send(t.Context(), &payIn{}); return err }, bus.ErrUnknownCommand, "not a pointer"},
		"an unknown name":          {func() error { _, err := f.Dispatch(t.Context(), bus.Command{Type: "no.such"}); return err }, bus.ErrUnknownCommand, `"no.such"`},
		"no name":                  {func() error { _, err := f.Dispatch(t.Context(), bus.Command{}); return err }, bus.ErrUnknownCommand, "no handler"},
		"encoding an unknown type": {func() error { _, err := f.Encode(unregistered{}); return err }, bus.ErrUnknownCommand, "unregistered"},
		"a payload of the wrong type": {func() error {
			_, err := f.Dispatch(t.Context(), bus.Command{Type: "till.pay-in", Payload: payOut{}})
			return err
		}, bus.ErrInvalidCommand, "bus_test.payOut"},
		"an unknown content type": {func() error {
			_, err := f.Dispatch(t.Context(), bus.Command{Type: "till.pay-in", ContentType: "text/html", Data: []byte("x")})
			return err
		}, bus.ErrInvalidCommand, `"text/html"`},
		"undecodable data": {func() error {
			_, err := f.Dispatch(t.Context(), bus.Command{Type: "till.pay-in", ContentType: "application/json", Data: []byte(`{"Cents":"much"}`)})
			return err
		}, bus.ErrInvalidCommand, "decode"},
		"no data": {func() error { _, err := f.Dispatch(t.Context(), bus.Command{Type: "till.pay-in"}); return err }, bus.ErrInvalidCommand, "decode"},
	} {
		t.Run(name, func(t *testing.T) {
			err := tc.send()
			if !errors.Is(err, tc.want) || !strings.Contains(err.Error(), tc.text) {
				t.Fatalf("got %v, want an error that matches %v and contains %s", err, tc.want, tc.text)
			}
		})
	}
}

func TestDispatchNormalizesContentType(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	for i, contentType := range []string{"application/json", "Application/JSON; charset=utf-8", " application/json"} {
		reply, err := f.Dispatch(t.Context(), bus.Command{Type: "till.pay-in", ContentType: contentType, Data: []byte(`{"Till":"1","Cents":5}`)})
		if err != nil || int(reply.Version) != i+1 {
			t.Fatalf("%s: got %+v, %v; want the next version", contentType, reply, err)
		}
	}
}

// Encoding a command and dispatching it has the same result as sending it, for any payload and options.
func TestDispatchFromBytesEqualsSend(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		sent, stored := newFixture(t, buses.Config{}, idempotent), newFixture(t, buses.Config{}, idempotent)
		commands := rapid.SliceOfN(rapid.Custom(func(t *rapid.T) any {
			till, cents := rapid.SampledFrom([]string{"1", "2", ""}).Draw(rt, "till"), rapid.Int64Range(-3, 10).Draw(rt, "cents")
			if rapid.Bool().Draw(rt, "in") {
				return payIn{till, cents}
			}
			return payOut{till, cents}
		}), 1, 12).Draw(rt, "commands")
		for i, payload := range commands {
			var opts []bus.SendOption
			opts = append(opts, bus.WithID(id(byte(i))))
			if rapid.Bool().Draw(rt, "keyed") {
				opts = append(opts, bus.WithKey(rapid.SampledFrom([]string{"a", "b", "c"}).Draw(rt, "key")))
			}
			if rapid.Bool().Draw(rt, "version") {
				opts = append(opts, bus.IfVersion(eventstore.Exactly(eventstore.Version(rapid.IntRange(1, 3).Draw(rt, "at")))))
			}
			if rapid.Bool().Draw(rt, "late") {
				opts = append(opts, bus.WithDeadline(noon))
			}
			if rapid.Bool().Draw(rt, "tenant") {
				opts = append(opts, bus.WithMetadata(eventstore.Metadata{Tenant: "t", Headers: map[string]string{"h": "v"}}))
			}
			one, oneErr := sent.Send(context.Background(), payload, opts...)
			command, err := stored.Encode(payload, opts...)
			if err != nil {
				rt.Fatal(err)
			}
			if command.Payload != nil || command.Data == nil || command.Target != "till-"+tillOf(payload) {
				rt.Fatalf("got %+v, want Data, a target and no Payload", command)
			}
			other, otherErr := stored.Dispatch(context.Background(), command)
			got, want := resultOf(other, otherErr), resultOf(one, oneErr)
			if diff := cmp.Diff(want, got); diff != "" {
				rt.Fatalf("command %d, %+v: (-sent +dispatched)\n%s", i, payload, diff)
			}
		}
		for _, till := range []string{"1", "2"} {
			want, got := eventData(t, sent.store, till), eventData(t, stored.store, till)
			if diff := cmp.Diff(want, got); diff != "" {
				rt.Fatalf("till %s: (-sent +dispatched)\n%s", till, diff)
			}
		}
	})
}

func TestPrepareInheritsDeadlineAndMetadata(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	at := time.Now().Add(time.Hour)
	ctx, cancel := context.WithDeadline(t.Context(), at)
	defer cancel()
	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: "acme", Actor: "ada", Headers: map[string]string{"a": "1"}})
	c, err := f.Prepare(ctx, payIn{"7", 1}, bus.WithMetadata(eventstore.Metadata{Actor: "bob"}), bus.WithClass(admission.Bulk), bus.ReplyTo("ends"),
		bus.WithDeadline(at.Add(time.Hour)), bus.IfVersion(eventstore.NoStream))
	if err != nil {
		t.Fatal(err)
	}
	if !c.Deadline.Equal(at) || c.Scope != "acme/bob" || c.Key != c.ID.String() || c.Target != "till-7" || c.Class != admission.Bulk || c.ReplyTo != "ends" ||
		c.Metadata.Headers["a"] != "1" || *c.Expected != eventstore.NoStream || c.Type != "till.pay-in" || c.ContentType != "application/msgpack" {
		t.Fatalf("got %+v, want the values of the context and the options", c)
	}
	if c, err := f.Prepare(ctx, payIn{}, bus.InScope("mine"), bus.WithKey("k"), bus.WithDeadline(noon)); err != nil || c.Scope != "mine" || c.Key != "k" || !c.Deadline.Equal(noon) {
		t.Fatalf("got %+v, %v; want the scope, key and deadline of the options", c, err)
	}
	if headers := eventstore.MetadataFrom(ctx).Headers; len(headers) != 1 {
		t.Fatalf("the context's headers were changed: %v", headers)
	}
}

func TestEventsCarryCommandMetadata(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "acme", CausationID: "before"})
	var inner, outer bus.Command
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		outer, _ = bus.CommandFrom(ctx)
		return f.Send(ctx, payIn{"1", 1}, bus.WithID(id(2)))
	}
	bus.Handle(f.Bus, bus.TypeOf[probe]("test.probe"), func(ctx context.Context, _ probe) (bus.Reply, error) {
		inner, _ = bus.CommandFrom(ctx)
		return bus.Reply{}, nil
	})
	if _, err := f.Send(ctx, anything{}, bus.WithID(id(1))); err != nil {
		t.Fatal(err)
	}
	m := events(t, f.store, "1")[0].Metadata
	if m.Tenant != "acme" || m.CausationID != id(2).String() || m.CorrelationID != id(1).String() {
		t.Fatalf("got metadata %+v, want the tenant, the inner command as cause and the outer one as correlation", m)
	}
	if outer.ID != id(1) || outer.Metadata.CausationID != "before" {
		t.Fatalf("the handler saw %+v, want the sender's ID and causation ID", outer)
	}
	if _, err := f.Send(ctx, probe{}); err != nil || inner.Type != "test.probe" {
		t.Fatalf("the handler saw %+v, %v; want the probe command", inner, err)
	}
	if _, ok := bus.CommandFrom(ctx); ok {
		t.Fatal("CommandFrom found a command outside a handler")
	}
}

func TestExpectedVersion(t *testing.T) {
	f := newFixture(t, buses.Config{}, noMiddleware)
	if _, err := f.Send(t.Context(), payIn{"1", 1}, bus.IfVersion(eventstore.NoStream)); err != nil {
		t.Fatal(err)
	}
	_, err := f.Send(t.Context(), payIn{"1", 1}, bus.IfVersion(eventstore.NoStream))
	var version *aggregate.VersionError
	if !errors.As(err, &version) || version.Have != 1 {
		t.Fatalf("got %v, want a VersionError at version 1", err)
	}
	// A nested command does not inherit the expected version of the outer command.
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) { return f.Send(ctx, payIn{"1", 1}) }
	if reply, err := f.Send(t.Context(), anything{}, bus.IfVersion(eventstore.Exactly(7))); err != nil || reply.Version != 2 {
		t.Fatalf("got %+v, %v; want version 2", reply, err)
	}
}
