// Package pgstore is the event store on PostgreSQL: appends, reads, the safe head, idempotency keys, snapshots and the
// outbox. Package postgres declares what applications see of it, and lists the guarantees.
package pgstore
