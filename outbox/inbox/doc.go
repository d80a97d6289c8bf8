// Package inbox is an idempotent consumer for a service that can reach the broker, but not the publisher's database.
// Each message takes effect once and in order per partition key, even if the broker duplicates, reorders or delays it.
// Lost messages are detected.
//
// Create an App on the consuming service's own database, and register a [Handler] for the topic. Run any number of
// processes: one consumes, and the others stand by.
//
//	app := daybook.New(pool, daybook.Config{})
//	app.Inbox(broker, inbox.Config{Name: "stock", Topic: "orders"},
//		func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
//			_, err := tx.Exec(ctx, "INSERT INTO reservations (order_id) VALUES ($1)", m.Stream.ID)
//			return err
//		})
//	err := app.Migrate(ctx)
//	err = app.Run(ctx)
//
// # Ordering and gaps
//
// Each message names its predecessor in its partition. The inbox applies the next message and drops duplicates. An early
// message waits for its predecessor, first in memory and then in the database, while other partitions continue. If such
// a gap lasts for Config.GapAfter, [Inbox.Health] reports it. An inbox cannot fetch missing messages: publish them
// again, or skip them with [AcceptGap] or [Rebase].
//
// If each message carries the complete state of an entity, use the mode [Latest], which never waits.
//
// # Guarantees
//
//   - The handler's writes commit with the inbox's checkpoint, before the message is acknowledged. A process that has
//     lost its lease cannot commit.
//   - The messages of a partition key take effect in the order of the publisher's log. Only an operator can skip one.
//   - A failed message becomes a dead letter and blocks only its own key. A message that is blocked at the publisher's
//     relay also blocks only its own key, until it is redriven or discarded there.
//   - An unreadable message becomes a dead letter with its payload and headers, and blocks no other message.
//   - Memory is bounded by Config.BatchSize, Config.HoldAtMost and the number of blocked keys.
//   - An outage of the broker or database uses up no attempts. A database outage costs one redelivery at the broker.
//
// The inbox trusts every well-formed message, so allow only the relay to publish on the topic.
//
// Package deadletter redrives and discards failed messages. In the repository, docs/guides/inbox.md is the guide and
// examples/inbox is a complete service.
package inbox
