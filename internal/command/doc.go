// Package command groups the write path: what a command needs between the bus and the store.
//
// Package aggregate imports these packages, so they never reach it or pgx. The last two lie above it.
//
//   - ability: which stores are Daybook's own, and what each can do; the speed-ups that are off.
//   - conduct: what a bus middleware promises, which decides on private keys and local steps.
//   - validation: calling a command's Validate, and the error of an invalid command that is no duplicate.
//   - refusals: the errors that the aggregates and commands of a bus declare, and what a handler may have done before a
//     refusal.
//   - chain: the uncommitted appends on which commands build, and the turns of processes on a hot stream.
//   - groupcommit: the queue in which concurrent appends, or queued commands, share a commit.
//   - streamend: the event that an append follows.
//   - tagging: computing the tags and unique keys of events.
//   - tagging/verdict: the errors with which all stores reject an append.
//   - tokens: building, merging and shortening consistency tokens.
//   - tokens/wide: the mark that stands for many partitions.
//   - replaycheck: compares live states with replays, for the test kits and development databases.
//   - streamfold: folding an aggregate's streams without its Go types, for rehearsals.
//   - protocol: what stores and workers exchange: pages of the log and the outbox, partitions and stored headers.
//   - buses: the engine that makes a command bus.
//   - dispatch: the engine of queued commands, with its parts.
package command
