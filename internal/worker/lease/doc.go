// Package lease decides which process works on a segment of a consumer. It acquires, renews, balances and releases the
// segment's lease, and commits checkpoints under its fencing token. Projections, sagas, inboxes, the relay and the
// dispatcher all run on it. Logs and errors call each of them a consumer.
//
// A [Worker] competes for one segment. Whenever it holds the lease, it calls Spec.Run with a [Term]. A [Member] spreads
// the segments of a consumer over the running processes. [Run] runs workers until their context ends.
//
// # Invariants
//
//   - Only the database decides whether a lease holds. A worker that was replaced, even while it was frozen, cannot
//     commit: commit_batch raises an error in the round trip of the COMMIT.
//   - A lease of a projection, saga or inbox also ends with the sessions of its owner; see [registry.AbandonedSQL].
//   - After an error that leaves a commit in doubt, the worker acquires the lease again, which reloads its state.
//   - An unavailable database is waited for indefinitely. Only a [StopError] ends a worker before its context does.
//   - Workers on one pool renew, poll and release their leases, and advance idle checkpoints, in one statement each.
package lease
