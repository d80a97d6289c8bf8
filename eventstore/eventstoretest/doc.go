// Package eventstoretest is the conformance suite for implementations of [eventstore.Store]. Call [Run] from a test:
//
//	func TestStore(t *testing.T) {
//		eventstoretest.Run(t, func(t testing.TB) eventstore.Store { return open(t) }, eventstoretest.Features{
//			Log: func(s eventstore.Store) eventstoretest.Log { return s.(*Store).Log() },
//		})
//	}
//
// The suite consists of topics, which are parallel subtests. Select one with -run, as in -run TestStore/Races. Each topic
// opens its own stores and verifies them with [Check] when it ends. Randomized tests log their seed.
//
// The concurrent topics run at a reduced size by default, and so find fewer faults. Set DAYBOOK_TEST_SCALE=1 to run them
// at full size.
//
// Three helpers are also useful outside the suite:
//
//   - [Check] verifies the invariants of a whole log, for example after a crash test.
//   - [Watcher] reads a log during concurrent writes, and reports lost, duplicated and reordered events.
//   - [CheckShapes] fails if a change to an event type would lose stored data. To test an App, use package daybooktest.
package eventstoretest
