// Package parking keeps a failed message from delaying other partition keys. It blocks the message's key, stores the
// message as a dead letter, queues the key's later messages, and retries them in order. It is the only writer of the
// tables parked, held, letters, letter_actions, discards, redrives and redrive_items.
//
// The owner of a segment loads its blocked keys into a [Set] after it has acquired the lease. It collects [Changes] to
// the set and commits them with its checkpoint. Between batches it runs a [Retrier], which moves each blocked key
// through these states:
//
//	Retrying  the dead letter is retried with backoff; when its attempts are used up, the key is Parked
//	Parked    an operator must redrive or discard the dead letter
//	Draining  the dead letter is closed and the queued messages are delivered; one that fails is the next dead letter
//
// A key is released when its queue is empty. The methods of [Owner] are the operations of operators.
//
// # Backlogs
//
// A backlog is a tenant's own checkpoint. It is stored like a draining key, and holds back all events of the tenant
// in a range of partitions from BlockedKey.First on. It never has a dead letter, and the consumer drains it instead of
// the Retrier. The tenant's blocked keys have no events in their queues that are in the backlog.
//
// # Whole commits
//
// A projection can block a key from the start of the failed event's commit, so BlockedKey.First may precede the dead letter.
// If the commit has other keys too, the key holds up its consumer or tenant; see BlockedKey.HoldsFrom.
//
// # Invariants
//
//   - A key is blocked, retried and released in the transaction of the checkpoint.
//   - Adding or removing a key increments the segment's parked_rev. An owner whose set is stale cannot commit.
//   - A message has one dead letter, however often it fails. The dead letter records the first failure, the last failure
//     and the number of attempts. Error texts are stored unchanged.
//   - Checking whether a key is blocked needs no query.
package parking
