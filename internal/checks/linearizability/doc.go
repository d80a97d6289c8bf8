// Package linearizability tests package aggregate against a sequential model. The results of concurrent commands must
// match those of the model, in some order that keeps each command after all commands that ended before it began.
//
// The tests of hot accounts run the workload of package banktest on default Apps, through cut connections and kills.
// Package integration/failover runs it through failovers.
//
// The tests are not in package aggregate, because every user's `go mod tidy` would then download the checker.
package linearizability
