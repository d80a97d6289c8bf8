// Package dispatch runs queued commands: the [Queue] stores them, the [Dispatcher] executes them, and the [SagaSender]
// connects sagas to both. Package commands declares their settings, and lists the guarantees.
//
// The packages below it are its parts, which sagas, operators and package commands use too. They import no engine.
//
//   - queue: the table of waiting commands.
//   - limits: the leases and counters of bus.Limit.
//   - commandadmin: listing, retrying and cancelling queued commands.
//   - wire: commands and replies as outbox messages.
//   - keyed: storing commands with their operations.
//   - fair: which command starts next: turns, limits, circuit breakers, retry budgets and receivers.
//   - watch: notifying the watchers of operations.
//   - handling: what a handler shares with the dispatcher: its progress, and the status of an undo.
package dispatch
