package aggregate_test

import (
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore/memory"
)

func TestKeyUsed(t *testing.T) {
	store := memory.New(memory.Config{})
	if aggregate.KeyUsed(t.Context()) {
		t.Fatal("KeyUsed is true without a key")
	}
	handle := aggregate.ContextWithIdempotencyKey(t.Context(), "k")
	if aggregate.KeyUsed(handle) {
		t.Fatal("KeyUsed is true before any command")
	}
	accounts := newAccounts(store)
	if _, err := accounts.Load(handle, "1"); err != nil || aggregate.KeyUsed(handle) {
		t.Fatalf("Load: got error %v or a used key, want neither", err)
	}
	if _, err := accounts.Handle(handle, "1", Deposit{1}.Decide, key("another")); err != nil || aggregate.KeyUsed(handle) {
		t.Fatalf("Handle with its own key: got error %v or a used context key, want neither", err)
	}
	if _, err := accounts.Handle(handle, "1", Deposit{1}.Decide); err != nil || !aggregate.KeyUsed(handle) {
		t.Fatalf("Handle: got error %v or an unused key, want neither", err)
	}
	transact := aggregate.ContextWithIdempotencyKey(handle, "l")
	if aggregate.KeyUsed(transact) {
		t.Fatal("KeyUsed is true for a new key")
	}
	if _, err := aggregate.Transact(transact, store, func(*aggregate.Work) error { return nil }); err != nil || !aggregate.KeyUsed(transact) {
		t.Fatalf("Transact: got error %v or an unused key, want neither", err)
	}
	if aggregate.KeyUsed(aggregate.ContextWithIdempotencyKey(handle, "")) {
		t.Fatal("KeyUsed is true after the key was removed")
	}
}
