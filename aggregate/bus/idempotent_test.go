package bus_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/buses"
)

var aggregates = inner.Of(new(aggregate.Work))

func TestRepeatGetsFirstOutcome(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	first, err := f.Send(t.Context(), payIn{"1", 100}, bus.WithID(id(1)))
	if err != nil || first.Repeated {
		t.Fatalf("got %+v, %v; want a first execution", first, err)
	}
	if _, err := f.Send(t.Context(), payIn{"1", 1}); err != nil {
		t.Fatal(err)
	}
	again, err := f.Send(t.Context(), payIn{"1", 100}, bus.WithID(id(1)))
	if err != nil || !again.Repeated || again.Version != 1 || again.Stream != first.Stream {
		t.Fatalf("the repeat got %+v, %v; want the first reply, marked as repeated", again, err)
	}
	if n := len(events(t, f.store, "1")); n != 2 {
		t.Fatalf("got %d events, want 2", n)
	}
	_, err = f.Send(t.Context(), payIn{"1", 99}, bus.WithID(id(1)))
	wantError(t, err, eventstore.ErrReusedKey)
	_, err = f.Send(t.Context(), payOut{"1", 100}, bus.WithID(id(1)))
	wantError(t, err, eventstore.ErrReusedKey)
	// The same key in another scope is unrelated.
	if reply, err := f.Send(t.Context(), payIn{"1", 99}, bus.WithID(id(1)), bus.InScope("other")); err != nil || reply.Repeated {
		t.Fatalf("got %+v, %v; want a first execution", reply, err)
	}
}

func TestRepeatGetsStoredRefusal(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	_, err := f.Send(t.Context(), payOut{"1", 5}, bus.WithKey("k"))
	if err != errEmpty {
		t.Fatalf("got %v, want errEmpty", err)
	}
	if _, err := f.Send(t.Context(), payIn{"1", 5}); err != nil {
		t.Fatal(err)
	}
	reply, err := f.Send(t.Context(), payOut{"1", 5}, bus.WithKey("k"))
	wantError(t, err, aggregate.ErrRefused)
	if !reply.Refused || !reply.Repeated || bus.StateOf(reply, err) != bus.OperationRefused {
		t.Fatalf("the repeat got %+v, want a repeated refusal", reply)
	}
}

// The bus and package aggregate derive the same default scope from the metadata.
func TestDefaultScopeMatchesRepository(t *testing.T) {
	for _, m := range []eventstore.Metadata{
		{}, {Tenant: "acme"}, {Actor: "ada"}, {Tenant: "a/b", Actor: "c d"}, {Tenant: strings.Repeat("ü", 90), Actor: "x"},
	} {
		f := newFixture(t, buses.Config{}, idempotent)
		var c bus.Command
		f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
			c, _ = bus.CommandFrom(ctx)
			_, err := f.tills.Handle(ctx, "1", payIn{Cents: 1}.Decide)
			return bus.Reply{}, err
		}
		ctx := eventstore.WithMetadata(t.Context(), m)
		if _, err := f.Send(ctx, anything{}, bus.WithKey("k")); err != nil {
			t.Fatal(err)
		}
		request := append([]byte(c.Type+"\x00"), c.Data...)
		result, err := f.tills.Handle(ctx, "1", payIn{Cents: 1}.Decide, aggregate.WithIdempotencyKey("k", aggregate.ForRequest(request)))
		if err != nil || !result.Repeated {
			t.Fatalf("metadata %+v: got %+v, %v; want a repeat", m, result, err)
		}
	}
}

func TestExpiredCommandNeverRuns(t *testing.T) {
	for name, order := range map[string]func(*memory.Store) []bus.Middleware{"alone": idempotent, "as documented": allMiddleware} {
		t.Run(name, func(t *testing.T) {
			now := newClock(noon)
			f := newFixture(t, buses.Config{Clock: now.time}, order)
			late := func() error {
				_, err := f.Send(t.Context(), anything{}, bus.WithKey("k"), bus.InScope("s"), bus.WithDeadline(noon), bus.WithID(id(1)))
				return err
			}
			var expired *bus.ExpiredError
			if err := late(); !errors.As(err, &expired) || !expired.Deadline.Equal(noon) || expired.Type != "test.anything" || expired.ID != id(1) {
				t.Fatalf("got %v, want an ExpiredError with the command's type, ID and deadline", err)
			}
			wantError(t, expired, aggregate.ErrExpired)
			now.advance(-time.Hour) // as in another process, whose clock is behind
			wantError(t, late(), bus.ErrExpired)
			if n := len(events(t, f.store, "any")); n != 0 {
				t.Fatalf("got %d events, want 0", n)
			}
		})
	}
}

func TestConcurrentLateCommandsExpire(t *testing.T) {
	now := newClock(noon)
	f := newFixture(t, buses.Config{Clock: now.time}, allMiddleware)
	var group sync.WaitGroup
	for range 8 {
		group.Go(func() {
			_, err := f.Send(t.Context(), anything{}, bus.WithKey("k"), bus.WithDeadline(noon))
			if !errors.Is(err, bus.ErrExpired) {
				t.Errorf("got %v, want ErrExpired", err)
			}
		})
	}
	group.Wait()
	if n := f.calls.Load(); n != 0 {
		t.Fatalf("the handler ran %d times, want 0", n)
	}
}

// A late copy stores the expiry while a timely copy is still deciding. Both must expire.
func TestExpiryWinsOverRunningCommand(t *testing.T) {
	now := newClock(noon.Add(-time.Minute))
	f := newFixture(t, buses.Config{Clock: now.time}, idempotent)
	deciding, resume := make(chan struct{}), make(chan struct{})
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "any", func(till) ([]event, error) {
			close(deciding)
			<-resume
			return []event{paidIn{1}}, nil
		})
		return bus.Reply{}, err
	}
	send := func() error {
		_, err := f.Dispatch(t.Context(), bus.Command{Type: "test.anything", Payload: anything{}, Key: "k", Deadline: noon})
		return err
	}
	ran := make(chan error)
	go func() { ran <- send() }()
	<-deciding
	now.advance(time.Hour)
	late := send()
	close(resume)
	wantError(t, late, bus.ErrExpired)
	wantError(t, <-ran, bus.ErrExpired)
	if n := len(events(t, f.store, "any")); n != 0 {
		t.Fatalf("got %d events from an expired command, want 0", n)
	}
}

func TestLateRepeatKeepsOutcome(t *testing.T) {
	now := newClock(noon.Add(-time.Minute))
	f := newFixture(t, buses.Config{Clock: now.time}, allMiddleware)
	c, err := f.Encode(payIn{"1", 5}, bus.WithDeadline(noon))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Dispatch(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	refusing, err := f.Encode(payOut{"1", 6}, bus.WithDeadline(noon))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Dispatch(t.Context(), refusing); err != errEmpty {
		t.Fatal(err)
	}
	now.advance(time.Hour)
	reply, err := f.Dispatch(t.Context(), c)
	if err != nil || !reply.Repeated || reply.Version != 1 {
		t.Fatalf("got %+v, %v; want a repeat of version 1", reply, err)
	}
	reply, err = f.Dispatch(t.Context(), refusing)
	if !errors.Is(err, aggregate.ErrRefused) || !reply.Refused {
		t.Fatalf("got %+v, %v; want the stored refusal", reply, err)
	}
}

// The deadline passes between Idempotent and the handler.
func TestExpiryInInnerMiddlewareIsStored(t *testing.T) {
	now := newClock(noon.Add(-time.Minute))
	f := newFixture(t, buses.Config{Clock: now.time}, func(s *store) []bus.Middleware {
		return append(idempotent(s), func(next bus.Handler) bus.Handler {
			return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
				now.advance(time.Hour)
				return next(ctx, c)
			}
		})
	})
	send := func() error {
		_, err := f.Dispatch(t.Context(), bus.Command{Type: "test.anything", Payload: anything{}, Key: "k", Deadline: noon})
		return err
	}
	wantError(t, send(), bus.ErrExpired)
	now.advance(-5 * time.Hour)
	wantError(t, send(), bus.ErrExpired)
	if n := len(events(t, f.store, "any")); n != 0 {
		t.Fatalf("got %d events, want 0", n)
	}
}

// The deadline of the sender's context leaves the key unused. The command's own deadline stores an expiry, although that
// context has ended.
func TestOnlyTheCommandsDeadlineExpiresIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware {
			return append([]bus.Middleware{func(next bus.Handler) bus.Handler {
				return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
					<-ctx.Done()
					return next(ctx, c)
				}
			}}, allMiddleware(s)...)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := f.Send(ctx, anything{}, bus.WithKey("k"), bus.InScope("s"))
		wantError(t, err, context.DeadlineExceeded)
		wantNoKey(t, f.store, "s", "k")

		deadline := time.Now().Add(time.Second)
		ctx, cancel = context.WithDeadline(t.Context(), deadline)
		defer cancel()
		_, err = f.Send(ctx, anything{}, bus.WithKey("k"), bus.InScope("s"), bus.WithDeadline(deadline))
		wantError(t, err, bus.ErrExpired)
		outcome, found, err := f.store.FirstOutcome(t.Context(), eventstore.Claim{Scope: "s", Key: "k", Request: []byte("x")})
		if !errors.Is(err, eventstore.ErrReusedKey) {
			t.Fatalf("FirstOutcome: got %+v, %v, %v; want ErrReusedKey because the expiry is stored", outcome, found, err)
		}
		// Nothing is stored if the sender cancels.
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		go cancel()
		_, err = f.Send(ctx, anything{}, bus.WithKey("l"), bus.InScope("s"))
		wantError(t, err, context.Canceled)
		wantNoKey(t, f.store, "s", "l")
	})
}

// The deadline of a repeat passes between Idempotent and the handler. The repeat still gets the first outcome.
func TestRepeatKeepsOutcomeWhenDeadlinePasses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware {
			return append(idempotent(s), func(next bus.Handler) bus.Handler {
				return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
					if wait, ok := ctx.Value(probe{}).(time.Duration); ok {
						<-time.After(wait) // synctest's fake time
					}
					return next(ctx, c)
				}
			})
		})
		c, err := f.Encode(payIn{"1", 1}, bus.WithDeadline(time.Now().Add(time.Second)))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Dispatch(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		reply, err := f.Dispatch(context.WithValue(t.Context(), probe{}, 2*time.Second), c)
		if err != nil || !reply.Repeated || reply.Version != 1 {
			t.Fatalf("got %+v, %v; want a repeat of version 1", reply, err)
		}
	})
}

// A command with a cancelled context does not start, and stores nothing.
func TestCancelledSendStoresNothing(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, opts := range [][]bus.SendOption{{bus.WithDeadline(noon)}, nil} {
		_, err := f.Send(ctx, anything{}, append(opts, bus.WithKey("k"), bus.InScope("s"))...)
		wantError(t, err, context.Canceled)
		wantNoKey(t, f.store, "s", "k")
	}
	if n := f.calls.Load(); n != 0 {
		t.Fatalf("the handler ran %d times, want 0", n)
	}
}

// Data is ignored if Payload is set.
func TestPayloadOverridesData(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	if _, err := f.Send(t.Context(), payIn{"1", 1}, bus.WithID(id(1))); err != nil {
		t.Fatal(err)
	}
	reply, err := f.Dispatch(t.Context(), bus.Command{ID: id(1), Type: "till.pay-in", Payload: payIn{"1", 1}, Data: []byte("else"), ContentType: "text/plain"})
	if err != nil || !reply.Repeated {
		t.Fatalf("got %+v, %v; want a repeat", reply, err)
	}
}

func TestHandlerContextEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, buses.Config{}, noMiddleware)
		f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
			<-ctx.Done()
			return bus.Reply{}, ctx.Err()
		}
		reply, err := f.Dispatch(t.Context(), bus.Command{Type: "test.anything", Payload: anything{}, Deadline: time.Now().Add(time.Second)})
		wantError(t, err, context.DeadlineExceeded)
		if errors.Is(err, bus.ErrExpired) || bus.StateOf(reply, err) != bus.OperationFailed {
			t.Fatalf("got %v, want a failure instead of an expiry because the handler had started", err)
		}
	})
}

func TestTypesWithoutKey(t *testing.T) {
	f := newFixture(t, buses.Config{}, idempotent)
	bus.Handle(f.Bus, bus.TypeOf[probe]("test.probe", bus.WithoutKey()), func(ctx context.Context, _ probe) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "any", payIn{Cents: 1}.Decide)
		return bus.Reply{}, err
	})
	for range 2 {
		if _, err := f.Send(t.Context(), probe{}, bus.WithKey("k")); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(events(t, f.store, "any")); n != 2 {
		t.Fatalf("got %d events, want 2", n)
	}
	// The type also ignores a key in the context.
	for range 2 {
		if _, err := f.Send(aggregates.ContextWithIdempotencyKey(t.Context(), "k"), probe{}); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(events(t, f.store, "any")); n != 4 {
		t.Fatalf("got %d events, want 4", n)
	}
	// As a nested command, it does not use the key of the outer command.
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		if _, err := f.Send(ctx, probe{}); err != nil {
			return bus.Reply{}, err
		}
		_, err := f.tills.Handle(ctx, "other", payIn{Cents: 1}.Decide)
		return bus.Reply{}, err
	}
	if _, err := f.Send(t.Context(), anything{}); err != nil {
		t.Fatal(err)
	}
}

func TestTellIfRunning(t *testing.T) {
	f := newFixture(t, buses.Config{}, func(s *store) []bus.Middleware {
		return []bus.Middleware{bus.Idempotent(s, bus.TellIfRunning())}
	})
	deciding, resume := make(chan struct{}), make(chan struct{})
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "any", func(till) ([]event, error) {
			close(deciding)
			<-resume
			return nil, nil
		})
		return bus.Reply{}, err
	}
	ran := make(chan error)
	go func() {
		_, err := f.Send(context.Background(), anything{}, bus.WithKey("k"))
		ran <- err
	}()
	<-deciding
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		_, err := f.tills.Handle(ctx, "any", payIn{Cents: 1}.Decide)
		return bus.Reply{}, err
	}
	_, err := f.Send(t.Context(), anything{}, bus.WithKey("k"))
	close(resume)
	wantError(t, err, eventstore.ErrInProgress)
	if err := <-ran; err != nil {
		t.Fatal(err)
	}
}

// A nested command does not inherit the key of the outer command.
func TestNestedCommandDoesNotInheritKey(t *testing.T) {
	f, other := newFixture(t, buses.Config{}, idempotent), newFixture(t, buses.Config{}, noMiddleware)
	f.handle = func(ctx context.Context, _ anything) (bus.Reply, error) {
		for range 2 {
			if reply, err := other.Send(ctx, payIn{"1", 1}); err != nil || reply.Repeated {
				t.Errorf("got %+v, %v; want a first execution", reply, err)
			}
		}
		_, err := f.tills.Handle(ctx, "any", payIn{Cents: 1}.Decide)
		return bus.Reply{}, err
	}
	if _, err := f.Send(t.Context(), anything{}); err != nil {
		t.Fatal(err)
	}
	if n := len(events(t, other.store, "1")); n != 2 {
		t.Fatalf("got %d events, want 2", n)
	}
}
