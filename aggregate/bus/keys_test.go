package bus_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/command/buses"
)

func wantRepeated(t *testing.T, want bool) func(bus.Reply, error) {
	return func(reply bus.Reply, err error) {
		t.Helper()
		if err != nil || reply.Repeated != want {
			t.Errorf("got Repeated %v, want %v; error: %v", reply.Repeated, want, err)
		}
	}
}

func TestContextKeyIsComparedWithTheCommand(t *testing.T) {
	t.Parallel()
	f := newFixture(t, buses.Config{}, noMiddleware)
	send := func(key string, cents int64) (bus.Reply, error) {
		return f.Send(aggregates.ContextWithIdempotencyKey(t.Context(), key), payIn{"a", cents})
	}
	wantRepeated(t, false)(send("k", 100))
	wantRepeated(t, true)(send("k", 100))
	_, err := send("k", 99900)
	wantError(t, err, eventstore.ErrReusedKey)

	// Earlier releases stored such a key without a request.
	storeWithoutRequest(t, f, "old", "handle till-a")
	wantRepeated(t, true)(send("old", 100))
}

// storeWithoutRequest stores a success as release 0.7 did for a key without ForRequest.
func storeWithoutRequest(t *testing.T, f *fixture, key, operation string) {
	t.Helper()
	claim := eventstore.Claim{Key: key, Request: []byte(operation + "\x00")}
	if _, err := f.store.AppendOnce(t.Context(), claim, eventstore.Outcome{Kind: eventstore.OutcomeDone}); err != nil {
		t.Fatal(err)
	}
}

func TestKeyWithoutRequestIsRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t, buses.Config{}, noMiddleware)
	ctx, pay := t.Context(), payIn{Cents: 1}.Decide
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "a", pay, aggregate.WithIdempotencyKey("of the handler", aggregate.TellIfRunning()))
		return bus.Reply{}, err
	}
	_, option := f.tills.Handle(ctx, "a", pay, aggregate.WithIdempotencyKey("k", aggregate.InScope("s")))
	_, inherited := f.tills.Handle(aggregates.ContextWithIdempotencyKey(ctx, "k"), "a", pay)
	_, transact := aggregate.Transact(ctx, f.store, func(w *aggregate.Work) error { return f.tills.In(w, "a").Decide(pay) }, aggregate.WithIdempotencyKey("k", aggregate.InScope("s")))
	_, inHandler := f.Send(ctx, anything{})
	for i, err := range []error{option, inherited, transact, inHandler} {
		if !errors.Is(err, aggregate.ErrMisuse) || !strings.Contains(err.Error(), "aggregate.ForRequest") {
			t.Errorf("call %d: got %v, want ErrMisuse with the remedy", i, err)
		}
	}
	if n := len(events(t, f.store, "a")); n != 0 {
		t.Errorf("got %d events, want none", n)
	}

	handle := func(key, request string) (bus.Reply, error) {
		result, err := f.tills.Handle(ctx, "a", pay, aggregate.WithIdempotencyKey(key, aggregate.ForRequest([]byte(request))))
		return bus.Reply{Repeated: result.Repeated}, err
	}
	storeWithoutRequest(t, f, "old", "handle till-a")
	wantRepeated(t, true)(handle("old", "the request that the program now passes"))
	wantRepeated(t, false)(handle("empty", ""))
	wantRepeated(t, true)(handle("empty", ""))
	_, err := handle("empty", "another")
	wantError(t, err, eventstore.ErrReusedKey)
}

func TestRepeatedSendHasTheSameID(t *testing.T) {
	t.Parallel()
	scope := ""
	f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware {
		return []bus.Middleware{func(next bus.Handler) bus.Handler {
			return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
				c.Scope = cmp.Or(scope, c.Scope)
				return next(ctx, c)
			}
		}, bus.Idempotent(s)}
	})
	var seen uuid.UUID
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		c, _ := bus.CommandFrom(ctx)
		seen = c.ID
		return bus.Reply{}, errEmpty
	}
	idOf := func(opts ...bus.SendOption) uuid.UUID {
		_, err := f.Send(t.Context(), anything{}, opts...)
		wantError(t, err, errEmpty)
		return seen
	}
	first := idOf(bus.WithKey("k"))
	if again, queued := idOf(bus.WithKey("k")), keydetail.OperationID("", "k"); again != first || first != queued {
		t.Errorf("got the IDs %s and %s, want %s as in the queue", first, again, queued)
	}
	ids := []uuid.UUID{first, idOf(bus.WithKey("l")), idOf(bus.WithKey("k"), bus.InScope("bob")), idOf(), idOf()}
	scope = "set by middleware"
	ids = append(ids, idOf(bus.WithKey("k")))
	for i, id := range ids {
		if slices.Index(ids, id) != i {
			t.Errorf("command %d has the ID of another", i)
		}
	}
	if got := idOf(bus.WithKey("k"), bus.WithID(id(1))); got != id(1) {
		t.Errorf("got the ID %s, want the sender's", got)
	}
}

func TestKeyPassedOnByAHandler(t *testing.T) {
	t.Parallel()
	f := newFixture(t, buses.Config{}, noMiddleware)
	derived := ""
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		c, _ := bus.CommandFrom(ctx)
		keyed := aggregates.ContextWithIdempotencyKey(ctx, c.Key)
		if derived != "" {
			keyed = aggregates.ContextWithIdempotencyKey(ctx, derived, aggregate.ForRequest([]byte(derived)))
		}
		result, err := f.tills.Handle(keyed, "a", payIn{Cents: 1}.Decide)
		return bus.Reply{Repeated: result.Repeated}, err
	}
	wantRepeated(t, false)(f.Send(t.Context(), anything{"100"}, bus.WithKey("k")))
	_, err := f.Send(t.Context(), anything{"99900"}, bus.WithKey("k"))
	wantError(t, err, eventstore.ErrReusedKey)

	derived = "welcome bonus" // shared by different commands on purpose
	wantRepeated(t, false)(f.Send(t.Context(), anything{"sign up"}))
	wantRepeated(t, true)(f.Send(t.Context(), anything{"first order"}))
}

func TestKeyIsComparedWithTheAddress(t *testing.T) {
	t.Parallel()
	f := newFixture(t, buses.Config{}, idempotent)
	send := func(key, to string) (bus.Reply, error) {
		return f.Send(t.Context(), anything{}, bus.WithKey(key), bus.To(to))
	}
	wantRepeated(t, false)(send("k", "ada"))
	wantRepeated(t, true)(send("k", "ada"))
	_, err := send("k", "bob")
	wantError(t, err, eventstore.ErrReusedKey)

	// Earlier releases stored type and data only.
	c, err := f.Encode(anything{})
	if err != nil {
		t.Fatal(err)
	}
	old := aggregate.WithIdempotencyKey("old", aggregate.ForRequest(append([]byte(c.Type+"\x00"), c.Data...)))
	if _, err := f.tills.Handle(t.Context(), "any", payIn{Cents: 1}.Decide, old); err != nil {
		t.Fatal(err)
	}
	wantRepeated(t, true)(send("old", "ada"))
}

func TestUnusedKeyIsAnError(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	f.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, nil }
	_, err := f.Send(t.Context(), anything{})
	var unused *bus.KeyUnusedError
	if !errors.As(err, &unused) || unused.Type != "test.anything" || !strings.Contains(err.Error(), "bus.WithoutKey()") {
		t.Fatalf("got %v, want a KeyUnusedError that names the type and the remedy", err)
	}
	wantError(t, err, bus.ErrKeyUnused)
	// A handler's error is returned unchanged.
	mine := errors.New("mine")
	f.handle = func(context.Context, anything) (bus.Reply, error) { return bus.Reply{}, mine }
	if _, err := f.Send(t.Context(), anything{}); err != mine {
		t.Fatalf("got %v, want the handler's error", err)
	}
	// Transact also uses the key.
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		receipt, err := aggregate.Transact(ctx, f.store, func(work *aggregate.Work) error { return nil })
		return bus.Reply{Token: receipt.Token, Repeated: receipt.Repeated}, err
	}
	for i := range 2 {
		if reply, err := f.Send(t.Context(), anything{}, bus.WithKey("k")); err != nil || reply.Repeated != (i == 1) {
			t.Fatalf("call %d: got %+v, %v; want only the second call marked as repeated", i, reply, err)
		}
	}
}
