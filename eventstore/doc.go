// Package eventstore defines the types that the rest of Daybook is built on: events, streams, catalogs, consistency
// tokens and the [Store] interface. It imports no database driver, so domain code can depend on it.
//
// # Declare events
//
// An event is a plain struct. A [Catalog] gives each event type the name under which it is stored, and encodes its
// values, by default with [Msgpack].
//
//	type Deposited struct{ Cents int64 }
//
//	var Events = eventstore.NewCatalog(eventstore.TypeOf[Deposited]("account.deposited"))
//
// Stored events never change. When a struct changes, declare how to read its old events with [RenameField],
// [DropField] or [Upcast]. [RenamedFrom], [Split] and [Retired] rename, split and remove whole event types.
//
// [Claims] makes a value of an event unique across streams; see [UniqueKey]. [Tagged] lets a decision read events from
// many streams.
//
// # Use events in an App
//
// Pass the catalog to your aggregates, projections and sagas. A [github.com/daybook-go/daybook.App] then appends and
// reads the events for you. [WithMetadata] records the origin of a command in its events, and the [Token] in the reply
// lets a query wait for them.
//
//	var AccountType = aggregate.Define("account", Account.Evolve, Events)
//
//	accounts := daybook.Aggregate(app, AccountType)
//	daybook.Command(app, "account.deposit", accounts, Deposit.Decide)
//
//	ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Actor: "teller-7"})
//	reply, err := app.Send(ctx, "42", Deposit{Cents: 100})
//	row, err := Balances.Get(ctx, pool, "42", projection.AtLeast(reply.Token))
//
// # Use a store directly
//
// App.Store returns the App's store, and [github.com/daybook-go/daybook/eventstore/memory] has one for tests. A stream
// holds the events of one entity. Each append states the version at which it expects the stream, and fails with
// [ErrConflict] if another writer came first.
//
//	stream := eventstore.NewStreamID("account", "42")
//	data, err := Events.Encode(Deposited{Cents: 100})
//	result, err := store.Append(ctx, eventstore.To(stream, eventstore.NoStream, data))
//
//	for recorded, err := range store.ReadStream(ctx, stream, eventstore.Range{}) {
//		if err != nil {
//			return err
//		}
//		payload, err := Events.Decode(recorded)
//		// ...
//	}
//
// [AllReader] reads the log, which holds the events of all streams in [Position] order. [OnceAppender] adds
// idempotency keys, and [LockedStreams] describes locking. A [Route] selects events to publish through the outbox.
//
// # Guarantees
//
//   - An append is atomic across all its streams.
//   - A stream's versions start at 1 and have no gaps. Its positions increase with its versions.
//   - Once a reader of the log has passed a position, no event appears at or below it.
//   - An append whose event IDs the caller chose is safe to retry; see [Appender].
//
// # Errors
//
// Each error variable, starting with [ErrConflict], documents how to react to it. [IsRetryable] reports whether a retry
// may succeed.
//
// In the repository, docs/format.md specifies the stored format, and docs/guides/changing-events.md explains upcasting.
package eventstore
