// Package worker groups what background workers share: their life cycle, leases, retries, timers and stored progress.
//
// Of the public packages they import only eventstore, and they never import a feature, an engine, ops or app.
//
//   - consumer: the batch loop: read, apply and commit, and isolate an event that fails.
//   - service: the life cycle of workers, their shared pool, handler timeouts, periodic tasks, and the failures that
//     they wait for.
//   - registry: SQL for registration, leases, checkpoints and fencing; the kinds of consumer, and their stored names
//     and notes.
//   - lease: acquiring, renewing, balancing and releasing segments.
//   - logtail: one read of the newest events and outbox messages for all consumers of a process, and who wakes for a
//     commit.
//   - logscan: one read of old events for all views that a process builds.
//   - demand: when workers store their progress, and how waiters ask for it.
//   - feed: one polling read for all watchers of a view, or for all callers that wait for a saga.
//   - headroom: how many calls an outside party can take beyond those of the fixed workers.
//   - progress: the state, lag and pending work of consumers.
//   - report: the report in which each process stores the progress and failures of its workers; the ID of the running
//     executable.
//   - retry: backoff, the retry budget, the clock of retries and the grouping of errors.
//   - retry/retrytest: a workload for tests of retries.
//   - parking: blocked keys, dead letters and discards; the retry, redrive and drain state machine of consumers and the
//     relay.
//   - crash: finding the message that kills a process.
//   - timers: durable timers.
//   - jobtimer: the names of the timers of scheduled jobs.
//   - staging: what a saga needs to execute local steps.
//   - sagadrops: the counts of the events that sagas have dropped.
package worker
