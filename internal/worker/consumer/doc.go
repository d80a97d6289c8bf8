// Package consumer reads events in batches and applies each exactly once: the effects of a batch commit in the same
// transaction as the checkpoint. Projections, sagas and inboxes are built on it. Package lease decides which process
// runs a consumer, and package parking schedules its retries.
//
//	worker := consumer.New(spec, source, consumer.Config{})
//	err := consumer.Run(ctx, pool, worker) // until ctx ends
//
// # Guarantees
//
//   - One worker at a time applies the events of a partition, in position order. A worker that has lost its lease
//     cannot commit.
//   - No event is dropped. A failed event blocks its partition key, in the transaction of the checkpoint. Later events
//     of the key are queued, and applied in order once the failed event has succeeded or an operator has discarded it.
//     With [StopConsumer], the consumer stops at the failed event instead.
//   - Blocked keys do not hold up other keys, except at a commit that [KeepWhole] cannot apply without them.
//     Between two batches, a worker runs one retry, or as many as fit in 10 ms.
//   - With Spec.SeparatesTenants, a tenant that keeps others waiting, or that has too many blocked keys, gets a backlog.
//     The checkpoint passes its events, which are applied in log order between the batches of the other tenants.
//   - An outage of the database, or of a dependency that Config.Classify reports, is waited for indefinitely and uses
//     no attempts. A single event then tests whether the outage is over.
//   - With Config.Timeout, a handler that ignores its context is abandoned, and its transaction cannot commit. Its key
//     is blocked, and this process does not retry the event while the handler still runs.
//   - An event whose handler keeps killing the process fails permanently; see package crash.
//   - Only the end of the worker's own context is a shutdown. A context error from a handler is an ordinary failure.
//
// # Costs and limits
//
//   - A batch may run several times before it commits, so an [Applier] must have no effects outside the transaction.
//   - After a failure, the next batches use a savepoint per event, which costs two more round trips for each.
//   - A handler that hangs in a batch of several events delays the segment by twice Config.Timeout and leaks two
//     goroutines. A consumer stops if it would raise the abandoned handlers of the process above 64.
//   - Without Config.Timeout, a hung Applier holds up its segment.
//   - If the source is not the whole log, queued messages are copied to the store with their payloads.
//   - The transaction of a frozen process is terminated by the next owner, or by the server after Timeout plus Lease.
//   - Workers on one store share their reads of the end of the log (package logtail), but not their transactions.
package consumer
