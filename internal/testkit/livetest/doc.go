// Package livetest provides helpers for tests of running workers. They start and stop workers, inspect logs and the
// database, and run child processes that are killed or suspended at named crash points.
//
// Every wait is limited by [Timeout], which a passing test should never approach.
package livetest
