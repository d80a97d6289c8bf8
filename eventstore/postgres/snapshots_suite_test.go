package postgres_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/snapshot"
	"github.com/daybook-go/daybook/snapshot/snapshottest"
)

func TestSnapshotSuite(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	snapshottest.Run(t, func(t *testing.T) (eventstore.Store, snapshot.Store) {
		store, _ := freshStore(t, postgres.Config{})
		return store, store.Snapshots()
	})
}

// With many table partitions, a different statement reads the events after a snapshot.
func TestSnapshotSuiteWithManyTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	snapshottest.Run(t, func(t *testing.T) (eventstore.Store, snapshot.Store) {
		pool := smallRanges(t)
		mustExec(t, pool, `SELECT daybook.ensure_ranges(20)`)
		store := openStore(t, pool, postgres.Config{})
		return store, store.Snapshots()
	})
}
