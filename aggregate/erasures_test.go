package aggregate_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/snapshot"
)

type personNamed struct {
	ID   string `privacy:"subject"`
	Name string `privacy:"personal"`
}

type erasingStore struct {
	ability.Fake
	*memory.Store
	erasures uint64
	err      error
}

func newErasingStore(erasures uint64) *erasingStore {
	s := &erasingStore{Store: memory.New(memory.Config{}), erasures: erasures}
	ability.Of(s).Erasures = func(context.Context) (personal.Erasures, error) { return personal.Erasures{Total: s.erasures}, s.err }
	return s
}

// people returns a type whose state is the store's erasure count at the time of the fold.
func (s *erasingStore) people() *aggregate.Type[uint64, personNamed] {
	return aggregate.Define("person", func(uint64, personNamed) uint64 { return s.erasures },
		eventstore.NewCatalog(eventstore.TypeOf[personNamed]("person.named")))
}

func TestAnErasureInvalidatesCachesAndSnapshots(t *testing.T) {
	t.Parallel()
	ctx, store := t.Context(), newErasingStore(3)
	repo := aggregate.NewRepository(store, store.people(), aggregate.WithCache(1<<20), aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)))
	wantSnapshots := func(want int64) {
		t.Helper()
		if n, err := store.Snapshots().DeleteCategory(ctx, "person"); n != want || err != nil {
			t.Errorf("%d snapshots, %v, want %d", n, err, want)
		}
	}
	handle := func(meanwhile uint64) {
		_, err := repo.Handle(ctx, "1", func(uint64) ([]personNamed, error) {
			store.erasures += meanwhile
			return []personNamed{{"1", "Ann"}}, nil
		})
		if err := errors.Join(err, repo.Snapshots().Drain(ctx)); err != nil {
			t.Fatal(err)
		}
	}
	handle(0)
	store.erasures++
	if got, err := repo.Load(ctx, "1"); got.State != 4 || err != nil {
		t.Errorf("the state was folded at %d erasures, %v, want 4", got.State, err)
	}
	wantSnapshots(1)
	handle(1)
	wantSnapshots(0)

	store.err = errors.New("key store is down")
	if _, err := repo.Load(ctx, "1"); !errors.Is(err, store.err) {
		t.Errorf("load with an unreadable erasure count: got %v, want the store's error", err)
	}
}

// overtakenSnapshots completes an erasure during each Save, which then stores its snapshot and returns err.
type overtakenSnapshots struct {
	ability.Fake
	snapshot.Store
	events *erasingStore
	err    error
}

func (s overtakenSnapshots) Save(ctx context.Context, taken snapshot.Snapshot, keep int) error {
	s.events.erasures++
	return errors.Join(s.Store.Save(ctx, taken, keep), s.err)
}

func TestSnapshotThatAnErasureOvertakesIsDeleted(t *testing.T) {
	t.Parallel()
	for _, saveErr := range []error{nil, context.DeadlineExceeded} {
		ctx := t.Context()
		store := newErasingStore(0)
		repo := aggregate.NewRepository(store, store.people(),
			aggregate.WithSnapshots(overtakenSnapshots{Store: store.Snapshots(), events: store, err: saveErr}, snapshot.Every(1)))
		_, err := repo.Handle(ctx, "1", func(uint64) ([]personNamed, error) { return []personNamed{{"1", "Ann"}}, nil })
		if err := errors.Join(err, repo.Snapshots().Drain(ctx)); err != nil || store.erasures != 1 {
			t.Fatalf("got %d saves and %v, want one", store.erasures, err)
		}
		if n, err := store.Snapshots().DeleteCategory(ctx, "person"); n != 0 || err != nil {
			t.Errorf("after a Save that returns %v: %d snapshots, %v, want none", saveErr, n, err)
		}
	}
}

// blindingSnapshots makes the erasure count unreadable during each Save. Its Delete fails with deleteErr, if that is set.
type blindingSnapshots struct {
	ability.Fake
	snapshot.Store
	events    *erasingStore
	deleteErr error
}

func (s *blindingSnapshots) Save(ctx context.Context, taken snapshot.Snapshot, keep int) error {
	s.events.err = errors.New("key store is down")
	return s.Store.Save(ctx, taken, keep)
}

func (s *blindingSnapshots) Delete(ctx context.Context, stream eventstore.StreamID) error {
	if s.events.err != nil && s.deleteErr != nil {
		return s.deleteErr
	}
	return s.Store.Delete(ctx, stream)
}

func TestSnapshotThatCannotBeCheckedIsDeletedOrNamed(t *testing.T) {
	t.Parallel()
	for deleteErr, want := range map[error]int64{nil: 0, errors.New("read-only"): 1} {
		ctx := t.Context()
		store := newErasingStore(0)
		must[aggregate.Result[uint64]](t)(aggregate.NewRepository(store, store.people()).Handle(ctx, "1", func(uint64) ([]personNamed, error) {
			return []personNamed{{"1", "Ann"}}, nil
		}))
		blinding := &blindingSnapshots{Store: store.Snapshots(), events: store, deleteErr: deleteErr}
		err := aggregate.NewRepository(store, store.people(), aggregate.WithSnapshots(blinding, snapshot.Every(1))).Snapshots().Rebuild(ctx, "1")
		if err == nil || !errors.Is(err, store.err) || strings.Contains(err.Error(), "Snapshots().Drop") != (deleteErr != nil) {
			t.Errorf("if Delete returns %v: got %v, want the failed check, and a remedy only for a snapshot that remains", deleteErr, err)
		}
		if n, err := store.Snapshots().DeleteCategory(ctx, "person"); n != want || err != nil {
			t.Errorf("if Delete returns %v: %d snapshots, %v, want %d", deleteErr, n, err, want)
		}
	}
}

// A value that was stored encrypted stays erasable after its tag was removed.
func TestAnErasureInvalidatesCachesOfFormerlyPersonalFields(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := newErasingStore(0)
	must[aggregate.Result[uint64]](t)(aggregate.NewRepository(store, store.people()).Handle(ctx, "1", func(uint64) ([]personNamed, error) {
		return []personNamed{{"1", "Ann"}}, nil
	}))
	type untagged struct{ ID, Name string }
	people := aggregate.Define("person", func(uint64, untagged) uint64 { return store.erasures },
		eventstore.NewCatalog(eventstore.TypeOf[untagged]("person.named")))
	repo := aggregate.NewRepository(store, people, aggregate.WithCache(1<<20))
	for range 3 {
		if got, err := repo.Load(ctx, "1"); got.State != store.erasures || err != nil {
			t.Errorf("the state was folded at %d erasures, %v, want %d", got.State, err, store.erasures)
		}
		store.erasures++
	}
}

// A process that starts from a snapshot folds no encrypted value, so the snapshot must not hide that there are some.
func TestSnapshotsOfFormerlyPersonalFieldsDoNotOutliveAnErasure(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	store := newErasingStore(0)
	must[aggregate.Result[uint64]](t)(aggregate.NewRepository(store, store.people()).Handle(ctx, "1", func(uint64) ([]personNamed, error) {
		return []personNamed{{"1", "Ann"}}, nil
	}))
	type untagged struct{ ID, Name string }
	people := aggregate.Define("person", func(uint64, untagged) uint64 { return store.erasures },
		eventstore.NewCatalog(eventstore.TypeOf[untagged]("person.named")))
	start := func() *aggregate.Repository[uint64, untagged] {
		return aggregate.NewRepository(store, people, aggregate.WithCache(1<<20), aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1)))
	}
	first := start()
	must[aggregate.Result[uint64]](t)(first.Handle(ctx, "1", func(uint64) ([]untagged, error) { return []untagged{{ID: "1"}}, nil }))
	if err := first.Snapshots().Drain(ctx); err != nil {
		t.Fatal(err)
	}

	second := start()
	must[aggregate.Loaded[uint64]](t)(second.Load(ctx, "1"))
	store.erasures++
	if got, err := second.Load(ctx, "1"); got.State != 1 || err != nil {
		t.Errorf("the state was folded at %d erasures, %v, want 1", got.State, err)
	}
}
