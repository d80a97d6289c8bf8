// Package valuetest tests that common Go values survive a round trip through every place where Daybook stores a user's
// value: events, snapshots, caches, views, saga state, commands and command results. The integration module uses
// [Check] for the types of libraries that the main module does not require.
package valuetest
