package aggregate_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/base/inner"
)

var aggregates = inner.Of(new(aggregate.Work))

// New keys cost no extra lookup. Once clients send duplicates, keys are looked up before the decision runs. This test
// is not parallel, because the prediction uses process-wide state.
func TestKeyIsLookedUpOnlyForLikelyDuplicates(t *testing.T) {
	store := newStub()
	accounts := newAccounts(store)
	send := func(n int) (decided int) {
		_, err := accounts.Handle(t.Context(), "a", func(Account) ([]Event, error) {
			decided++
			return []Event{Deposited{1}}, nil
		}, key(fmt.Sprint("k-", n)))
		if err != nil {
			t.Fatal(err)
		}
		return decided
	}
	const fresh = 300
	for n := range fresh {
		send(n)
	}
	lookups := store.once.lookups
	for n := fresh; n < fresh+50; n++ {
		if send(n) != 1 {
			t.Fatal("a new command was not decided")
		}
	}
	if store.once.lookups != lookups {
		t.Errorf("got %d lookups for 50 new commands, want 0", store.once.lookups-lookups)
	}
	wasted := 0
	for n := range 50 {
		wasted += send(n)
	}
	if wasted > 5 {
		t.Errorf("%d of 50 duplicates were decided again, want at most 5", wasted)
	}
	loaded := must[aggregate.Loaded[Account]](t)(accounts.Load(t.Context(), "a"))
	if loaded.State.Balance != fresh+50 {
		t.Errorf("got balance %d, want one deposit per key", loaded.State.Balance)
	}
}

// KeyRefusal reports a stored refusal from the first call on, and a context's key covers only one command.
func TestContextKeyCoversOneCommand(t *testing.T) {
	t.Parallel()
	accounts := newAccounts(newStub())
	for range 2 {
		ctx := aggregates.ContextWithIdempotencyKey(t.Context(), "k", aggregate.ForRequest(nil))
		if code, refused := aggregate.KeyRefusal(ctx); code != "" || refused {
			t.Error("KeyRefusal reports a refusal before the command")
		}
		_, err := accounts.Handle(ctx, "a", Withdraw{1}.Decide)
		if code, refused := aggregate.KeyRefusal(ctx); !errors.Is(err, ErrFunds) || code != "funds" || !refused {
			t.Errorf("got %v, refused %t, code %q, want a stored refusal with code funds", err, refused, code)
		}
	}
	retried := aggregates.ContextWithIdempotencyKey(t.Context(), "l", aggregate.ForRequest(nil))
	_, err := accounts.Handle(retried, "a", func(Account) ([]Event, error) { return nil, aggregate.Transient(errors.New("later")) })
	if _, refused := aggregate.KeyRefusal(retried); err == nil || !aggregate.IsTransient(err) || refused {
		t.Errorf("got %v, refused %t, want a transient error and no refusal", err, refused)
	}
	_, err = accounts.Handle(retried, "a", Deposit{1}.Decide) // a retry with the same context
	if _, refused := aggregate.KeyRefusal(retried); err != nil || refused {
		t.Errorf("retry: got %v, refused %t, want success", err, refused)
	}
	// A second command with the same key would be lost, because it would look like a duplicate.
	if _, err = accounts.Handle(retried, "a", Deposit{5}.Decide); !errors.Is(err, aggregate.ErrMisuse) {
		t.Errorf("second command: got %v, want ErrMisuse", err)
	}
	if now := must[aggregate.Loaded[Account]](t)(accounts.Load(t.Context(), "a")); now.State.Balance != 1 {
		t.Errorf("got balance %d, want 1", now.State.Balance)
	}
}

// A duplicate whose decision panics on the newer state still returns the first outcome.
func TestPanickingDuplicateReturnsFirstOutcome(t *testing.T) {
	t.Parallel()
	accounts := newAccounts(newStub())
	panics := func(Account) ([]Event, error) { panic("not made for this state") }
	first := must[accountResult](t)(accounts.Handle(t.Context(), "a", Deposit{100}.Decide, key("k")))
	for _, opts := range [][]aggregate.HandleOption{{key("k")}, {key("k"), aggregate.Exclusive()}} {
		again, err := accounts.Handle(t.Context(), "a", panics, opts...)
		if err != nil || !again.Repeated || again.Version != first.Version || again.State.Balance != 100 {
			t.Errorf("got %+v, %v, want a duplicate with balance 100", again, err)
		}
	}
	defer func() {
		if p := recover(); p != "not made for this state" {
			t.Errorf("got panic %v, want the decision's panic", p)
		}
	}()
	_, _ = accounts.Handle(t.Context(), "a", panics, key("another"))
	t.Error("the panic of a new command did not propagate")
}

// The events of the first call make a duplicate fail. Only the lookup can tell that it has taken effect.
func TestDuplicateIsNotRefusedIfItsLookupFails(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(context.Context, *aggregate.Repository[Account, Event]) error{
		"a key with a version": func(ctx context.Context, accounts *aggregate.Repository[Account, Event]) error {
			_, err := accounts.Handle(ctx, "a", Withdraw{1}.Decide, key("k"), aggregate.IfVersion(eventstore.Exactly(1)))
			return err
		},
		"a retried function": func(ctx context.Context, accounts *aggregate.Repository[Account, Event]) error {
			attempt := keydetail.NewAttempt("job", slog.New(slog.DiscardHandler), func() string { return "slot" })
			_, err := accounts.Handle(keydetail.WithAttempt(ctx, attempt), "a", Withdraw{1}.Decide)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			store := newStub()
			must[accountResult](t)(newAccounts(store).Handle(t.Context(), "a", Deposit{1}.Decide))
			if err := send(t.Context(), newAccounts(store)); err != nil {
				t.Fatal(err)
			}
			store.once.lookupErr = eventstore.ErrUnavailable
			otherProcess := newAccounts(&struct{ *stub }{store}) // it does not expect a duplicate, and so decides first
			if err := send(t.Context(), otherProcess); !errors.Is(err, eventstore.ErrUnavailable) {
				t.Errorf("got %v, want ErrUnavailable", err)
			}
		})
	}
}

// Transact rejects IfVersion.
func TestIncompatibleOptionsAreRejected(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	_, err := aggregate.Transact(t.Context(), store, func(*aggregate.Work) error { return nil }, aggregate.IfVersion(eventstore.NoStream))
	if !errors.Is(err, aggregate.ErrMisuse) {
		t.Errorf("Transact with IfVersion: got %v, want ErrMisuse", err)
	}
}

func TestKeyUsed(t *testing.T) {
	store := memory.New(memory.Config{})
	if aggregates.KeyUsed(t.Context()) {
		t.Fatal("KeyUsed is true without a key")
	}
	handle := aggregates.ContextWithIdempotencyKey(t.Context(), "k", aggregate.ForRequest(nil))
	if aggregates.KeyUsed(handle) {
		t.Fatal("KeyUsed is true before any command")
	}
	accounts := newAccounts(store)
	if _, err := accounts.Load(handle, "1"); err != nil || aggregates.KeyUsed(handle) {
		t.Fatalf("Load: got error %v or a used key, want neither", err)
	}
	if _, err := accounts.Handle(handle, "1", Deposit{1}.Decide, key("another")); err != nil || aggregates.KeyUsed(handle) {
		t.Fatalf("Handle with its own key: got error %v or a used context key, want neither", err)
	}
	if _, err := accounts.Handle(handle, "1", Deposit{1}.Decide); err != nil || !aggregates.KeyUsed(handle) {
		t.Fatalf("Handle: got error %v or an unused key, want neither", err)
	}
	transact := aggregates.ContextWithIdempotencyKey(handle, "l", aggregate.ForRequest(nil))
	if aggregates.KeyUsed(transact) {
		t.Fatal("KeyUsed is true for a new key")
	}
	if _, err := aggregate.Transact(transact, store, func(*aggregate.Work) error { return nil }); err != nil || !aggregates.KeyUsed(transact) {
		t.Fatalf("Transact: got error %v or an unused key, want neither", err)
	}
	if aggregates.KeyUsed(aggregates.ContextWithIdempotencyKey(handle, "")) {
		t.Fatal("KeyUsed is true after the key was removed")
	}
}
