// Package deadletter lists, redrives and discards the dead letters of an event store.
//
// Find the cause of a consumer's dead letters, deploy a fix, and redrive them. Error handling is omitted here.
//
//	letters, err := app.DeadLetters()
//	groups, err := letters.Groups(ctx, deadletter.Filter{Consumer: "orders"})
//	plan, err := letters.Redrive(ctx, deadletter.OfGroup(groups[0].Fingerprint), deadletter.Options{Actor: "ops"})
//
// When a projection, saga, relay or inbox fails to process a message, it stores the message as a dead letter and
// blocks its partition key. Later messages of that key are queued, while other keys continue. The worker retries a
// transient failure by itself. After a permanent failure or the last attempt, the dead letter is parked until an
// operator acts.
//
// # Settings and tools
//
// An App prunes closed dead letters and reports parked ones in its health. DeadLetters in daybook.Config holds the
// settings. Operators use the web console or `daybook deadletter`. [Letters] does the same in code.
//
//	app := daybook.New(pool, daybook.Config{DeadLetters: deadletter.Config{Retention: 90 * 24 * time.Hour}})
//
// # Find the cause
//
// [Letters.Groups] groups the open dead letters by cause. [Letters.List] pages through them, and [Letters.Show] returns
// a single dead letter with its message and errors.
//
// # Redrive or discard
//
// After deploying a fix, redrive the group. [Letters.Redrive] stores a plan, and the consumer's workers execute it.
//
//	plan, err := letters.Redrive(ctx, deadletter.OfGroup(groups[0].Fingerprint), deadletter.Options{
//		Actor: "ops", Reason: "fixed in 1.4.2", Rate: 50, Canary: 3,
//	})
//	plan, err = letters.Plan(ctx, plan.ID) // reports the progress
//
// [Letters.Discard] skips a message that can never succeed, and unblocks its key. [Letters.Undo] reverses a discard
// until a later message of the key has been processed.
//
// # Guarantees
//
//   - The messages of a partition key take effect in order, except for discarded ones.
//   - This package never runs a handler or moves a checkpoint.
//   - A plan's selection is fixed when the plan is created. Its progress commits with the handler's writes, so it
//     resumes after a crash.
//   - If two operators change a dead letter concurrently, one of them gets [ErrRefused].
//   - The actor, time and reason of each action are stored permanently, even after the dead letter is pruned.
//   - Open dead letters are never pruned.
//   - Each read uses an index or scans a limited number of rows, and ends after Config.Timeout.
//
// The operator's guide is docs/guides/dead-letters.md in the repository.
package deadletter
