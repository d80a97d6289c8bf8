// Package dispatch runs queued commands: the [Queue] stores them, the [Dispatcher] executes them, and the [SagaSender]
// connects sagas to both. Package commands declares their settings, and lists the guarantees.
package dispatch
