package aggregate_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/snapshot"
)

type keyedStore interface {
	aggregate.Store
	eventstore.OnceAppender
}

type (
	embeddingStore struct{ *memory.Store }
	narrowStore    struct{ keyedStore }
	// incomparableStore would make a careless comparison panic.
	incomparableStore struct {
		*memory.Store
		_ []int
	}
	embeddingSnapshots struct{ *memory.Snapshots }
)

func wantRefusal(t *testing.T, call, text string, refused any, remedy string) {
	t.Helper()
	for _, part := range []string{fmt.Sprintf("%T is not", refused), remedy, "Config.Observer"} {
		if !strings.Contains(text, part) {
			t.Errorf("%s: got %q, want it to contain %q", call, text, part)
		}
	}
}

func TestWrappedStoresAreRefused(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	for _, wrapper := range []keyedStore{
		embeddingStore{store}, &embeddingStore{store}, embeddingStore{}, narrowStore{store}, incomparableStore{Store: store},
	} {
		wantRefusal(t, "NewRepository", panicOf(func() { newShelves(wrapper) }), wrapper, "App.Store()")
		wantRefusal(t, "Idempotent", panicOf(func() { bus.Idempotent(wrapper) }), wrapper, "App.Store()")
		_, transacted := aggregate.Transact(t.Context(), wrapper, func(*aggregate.Work) error {
			t.Errorf("a unit of work has run on %T", wrapper)
			return nil
		})
		if !errors.Is(transacted, aggregate.ErrMisuse) {
			t.Errorf("Transact on %T: got %v, want ErrMisuse", wrapper, transacted)
		}
		wantRefusal(t, "Transact", fmt.Sprint(transacted), wrapper, "App.Store()")
	}
}

func TestOtherSnapshotStoresAreRefused(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	for _, other := range []snapshot.Store{embeddingSnapshots{store.Snapshots()}, new(pgstore.Snapshots)} {
		text := panicOf(func() { newCounts(store, aggregate.WithSnapshots(other, snapshot.Every(1))) })
		wantRefusal(t, "NewRepository", text, other, "App.Snapshots")
	}
}
