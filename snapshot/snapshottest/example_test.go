package snapshottest_test

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/snapshot"
	"github.com/daybook-go/daybook/snapshot/snapshottest"
)

// The in-memory store stands in for your own.
func Example() {
	_ = func(t *testing.T) { // the body of a test function
		snapshottest.Run(t, func(*testing.T) (eventstore.Store, snapshot.Store) {
			store := memory.New(memory.Config{})
			return store, store.Snapshots()
		})
	}
}
