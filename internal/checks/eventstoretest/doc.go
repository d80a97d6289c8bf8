// Package eventstoretest is the conformance suite of the PostgreSQL and memory stores, whose tests call [Run].
//
// The suite consists of topics, which are parallel subtests. Select one with -run, as in -run TestStore/Races. Each topic
// opens its own stores and verifies them with [Check] when it ends. Randomized tests log their seed.
//
// The concurrent topics run at a reduced size by default, and so find fewer faults. Set DAYBOOK_TEST_SCALE=1 to run them
// at full size.
//
// Two helpers are also useful outside the suite:
//
//   - [Check] verifies the invariants of a whole log, for example after a crash test.
//   - [Watcher] reads a log during concurrent writes, and reports lost, duplicated and reordered events.
package eventstoretest
