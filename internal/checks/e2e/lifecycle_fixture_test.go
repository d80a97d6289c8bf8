package e2e_test

import (
	"errors"
	"maps"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/snapshot"
)

// The domain of the lifecycle tests: a till takes money, carries its totals forward, and is shut.
type (
	tillEvent   any
	tillPaid    struct{ Cents int }
	tillCarried struct{ Cents map[string]int }
	tillShut    struct{}

	till struct{ Cents map[string]int }
)

func (s till) evolve(e tillEvent) till {
	switch e := e.(type) {
	case tillPaid:
		if s.Cents == nil {
			s.Cents = map[string]int{}
		}
		s.Cents["secret"] += e.Cents
	case tillCarried:
		s.Cents = e.Cents
	}
	return s
}

func (s till) total() int { return s.Cents["secret"] }

var (
	tillPaidType, tillShutType = eventstore.TypeOf[tillPaid]("till.paid"), eventstore.TypeOf[tillShut]("till.shut")
	tillCarriedType            = eventstore.TypeOf[tillCarried]("till.carried")
	tillEvents                 = eventstore.NewCatalog(tillPaidType, tillShutType, tillCarriedType)

	tillType = aggregate.Define("till", till.evolve, tillEvents, aggregate.ClosedBy[tillShut](), aggregate.StartsOverAt[tillCarried](),
		aggregate.Unaffected(tillPaidType, tillPaidType, tillShutType), aggregate.Unaffected(tillCarriedType, tillPaidType))
	// plainTill is the type in a release that declares neither option.
	plainTill = aggregate.Define("till", till.evolve, tillEvents)
)

type tills = aggregate.Repository[till, tillEvent]

func tillEmits(events ...tillEvent) func(till) ([]tillEvent, error) {
	return func(till) ([]tillEvent, error) { return events, nil }
}

func carryTill(s till) ([]tillEvent, error) {
	return []tillEvent{tillCarried{maps.Clone(s.Cents)}}, nil
}

func mustHandleTill(t *testing.T, r *tills, id string, decide func(till) ([]tillEvent, error)) {
	t.Helper()
	_, err := r.Handle(t.Context(), id, decide)
	livetest.Check(t, err)
}

func wantClosed(t *testing.T, r *tills, id string, opts ...aggregate.HandleOption) error {
	t.Helper()
	_, err := r.Handle(t.Context(), id, tillEmits(tillPaid{1}), opts...)
	if !errors.Is(err, eventstore.ErrStreamClosed) {
		t.Errorf("command on till %s: got %v, want ErrStreamClosed", id, err)
	}
	return err
}

// onEachStore runs test on the memory store, on PostgreSQL, and on a log of many table partitions.
func onEachStore(t *testing.T, test func(*testing.T, aggregate.Store, snapshot.Store)) {
	t.Parallel()
	t.Run("memory", func(t *testing.T) {
		store := memory.New(memory.Config{})
		test(t, store, store.Snapshots())
	})
	t.Run("postgres", func(t *testing.T) {
		store := livetest.Store(t, pgtest.New(t), pgstore.Config{})
		test(t, store, store.Snapshots())
	})
	t.Run("partitions", func(t *testing.T) {
		pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}))
		livetest.Exec(t, pool, "SELECT daybook.ensure_ranges(12)")
		store := livetest.Store(t, pool, pgstore.Config{})
		test(t, store, store.Snapshots())
	})
}
