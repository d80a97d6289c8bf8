// Package retry decides when a failed message is retried and when it is parked, and formats its error for storage.
// Consumers, the relay, sagas and schedules share it, so that they treat failures alike.
//
// A [Policy] sets the number of attempts and the delays between them. A [Budget] limits retries to a share of a
// handler's load. [Chain] and [Fingerprint] describe and group errors, even those whose methods panic or that wrap
// themselves. [Drain] estimates how long a backlog takes to clear.
//
// The package does no I/O and starts no goroutines. Callers pass in the time and the source of randomness. Everything
// is safe for concurrent use.
package retry
