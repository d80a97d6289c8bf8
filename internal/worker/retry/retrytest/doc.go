// Package retrytest provides a deterministic workload for testing retries, and checks the statistics of a run.
//
// Exactly one message in each block of fifty is poison and always fails. An attempt at any other message fails with
// probability 0.3. The result of [Handle] depends only on the seed, the message and the attempt, so [Outcome] can
// predict it regardless of order and restarts. A [Tally] collects the actual results.
//
// The workload needs about one retry for every two messages. Above roughly 20 messages a second, a default
// [retry.Budget] postpones retries, and delays exceed the bounds of the [retry.Policy]. To measure delays, send fewer
// messages or give the budget a share of 2.
package retrytest
