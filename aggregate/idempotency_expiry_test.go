package aggregate_test

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// failingLookupStore fails the lookup of whether a command has expired.
type failingLookupStore struct {
	ability.Fake
	*memory.Store
	fails error
}

func (s *failingLookupStore) FirstOutcome(ctx context.Context, c eventstore.Claim) (eventstore.Outcome, bool, error) {
	if s.fails != nil && bytes.HasPrefix(c.Request, []byte("expire\x00")) {
		return eventstore.Outcome{}, false, s.fails
	}
	return s.Store.FirstOutcome(ctx, c)
}

// If the lookup of an expired command fails, the caller gets that failure. ErrReusedKey would be wrong, because callers
// treat it as permanent.
func TestFailedExpiryLookupIsNotReusedKey(t *testing.T) {
	t.Parallel()
	store := &failingLookupStore{Store: memory.New(memory.Config{})}
	accounts := newAccounts(store)
	if _, err := aggregates.Expire(t.Context(), store, "k"); err != nil {
		t.Fatal(err)
	}
	for _, fault := range []error{eventstore.ErrBusy, context.DeadlineExceeded, errors.New("store unavailable")} {
		store.fails = fault
		if _, err := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("k")); !errors.Is(err, fault) || errors.Is(err, eventstore.ErrReusedKey) {
			t.Errorf("got %v, want %v", err, fault)
		}
	}
	store.fails = nil
	if _, err := accounts.Handle(t.Context(), "a", Deposit{1}.Decide, key("k")); !errors.Is(err, aggregate.ErrExpired) {
		t.Errorf("got %v, want ErrExpired", err)
	}
}
