// Package valuetest tests that common Go values survive a round trip through every place where Daybook stores a user's
// value: events, snapshots, caches, views, saga state, commands and command results.
package valuetest
