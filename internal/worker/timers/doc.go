// Package timers stores durable timers in PostgreSQL and calls a handler when they are due. Sagas and schedules use it.
//
// [Set] adds timers in the caller's transaction. A [Runner] claims the due timers of one queue. Its handler locks them
// with [LockOwned], and deletes them with [Finish] in the transaction that holds their effects.
//
// # Invariants
//
//   - A timer is handled at least once, even after crashes, and never before it is due. Effects in the transaction of
//     [Finish] happen exactly once. Timers with the same due time have no defined order.
//   - A claim has a lease and a fencing token. Claiming, replacing, pausing, resuming and releasing a timer change its
//     token, and cancelling deletes its row. [Finish] then fails for the old claim, even if the name is used again.
//   - A claim never waits for a lock and reads only due rows. Later timers and other queues cost it nothing.
//   - Due times are compared with the database's clock, or with the time passed to the statement. The process's clock
//     only measures durations.
//   - Setting, cancelling and releasing timers are idempotent.
//
// # Rules for callers
//
//   - Functions that take a batch only queue statements; the caller sends and commits them. A statement that writes
//     several timers locks them in order of queue and name.
//   - A locked timer cannot be taken over, so a handler must keep its transaction short and set
//     idle_in_transaction_session_timeout.
//   - A recurring timer calls [Finish] and then [Set] in one transaction. In the other order, Set fences the claim.
//   - SQL that looks for due timers must use the expressions of the index timers_visible and read the clock in a
//     subquery, as claimSQL does. SQL that looks up a name compares the plain queue column.
package timers
