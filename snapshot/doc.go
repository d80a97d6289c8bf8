// Package snapshot defines when an aggregate's state is saved, and the interface of the stores that hold it. With a
// snapshot, a load reads only the newest events of a long stream.
//
// # Take snapshots
//
// Pass a [Policy] when you register the aggregate:
//
//	accounts := daybook.Aggregate(app, AccountType, app.Snapshots(snapshot.Every(100)))
//
// Snapshots are a cache, and can be deleted at any time. If a snapshot is missing or unusable, the repository replays
// the events instead.
//
// A policy can take a snapshot after a number of events ([Every]), after some time ([After]), after a long replay
// ([WhenReplayed]) or after particular event types ([OnEvent]). Combine policies with [Or] and [And], or implement a
// [Condition].
//
// Changing the fields of the state or of an event invalidates existing snapshots. An App notices a change to the logic
// of Evolve too, unless you set [Policy.Revision].
//
// # Test on the memory store
//
// Give a repository that no App has registered the [Store] that belongs to its event store:
//
//	accounts := aggregate.NewRepository(store, AccountType,
//		aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(100)))
//
// Call accounts.Snapshots().Drain to save the snapshots that are still queued.
//
// # Guarantees
//
//   - A snapshot never fails a command or makes it wait for the database. After the commit, the command encodes the
//     state and puts it in a bounded queue, which the repository saves in the background.
//   - A snapshot is used only if the stream still contains its last event, at the same version and position. This
//     excludes snapshots of uncommitted state, of events lost in a restore, and of events that a replica lacks.
//   - A snapshot is used only by code with the same state type, codec and revision.
//   - An older snapshot never replaces a newer one. If the newest is unusable, a load tries the one before it; see
//     [Policy.Keep].
//   - Failures are logged as warnings; see [Policy.Logger].
//
// The guide to aggregates, docs/guides/aggregates.md, covers snapshots together with the in-process cache.
package snapshot
