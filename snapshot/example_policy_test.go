package snapshot_test

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// A snapshot is due once at least 100 events follow the last one. A large append causes only one snapshot.
func ExampleEvery() {
	policy := snapshot.Every(100)
	due := func(last, version eventstore.Version) bool {
		return policy.Due(snapshot.Facts{Last: last, Version: version})
	}
	fmt.Println(due(0, 99), due(0, 100), due(100, 199), due(100, 750))

	policy.Revision = 2 // Evolve has changed, so snapshots of earlier revisions must be ignored
	fmt.Println(policy.Bound())
	// Output:
	// false true false true
	// 99 true
}

// This policy takes a snapshot when a year is closed. It also takes one every 100 events, but at most once an hour.
func ExampleOr() {
	policy := snapshot.Or(
		snapshot.OnEvent(yearClosed),
		snapshot.And(snapshot.Every(100), snapshot.After(time.Hour)))
	policy.Keep = 3

	now := time.Date(2024, 12, 31, 23, 0, 0, 0, time.UTC)
	for _, f := range []snapshot.Facts{
		{Version: 100, Now: now, LastAt: now.Add(-time.Minute)},
		{Version: 100, Now: now, LastAt: now.Add(-time.Hour)},
		{Version: 7, Now: now, Events: []string{"year.closed"}},
	} {
		fmt.Println(policy.Due(f))
	}
	// Output:
	// false
	// true
	// true
}
