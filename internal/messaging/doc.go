// Package messaging groups what takes messages from the outbox to their consumers.
//
// Except for the engines, of the public packages they import only eventstore, and they never import ops or app.
//
//   - delivery: the engine of package outbox: the relay and the subscriptions.
//   - inboxworker: the engine of package inbox.
//   - broker: connecting, timeouts and shutdown for all broker packages; the broker of each topic.
//   - subscribe: keeping a broker's subscription open.
//   - messagesql: validating and inserting messages.
//   - cloudevent: the constants and the escaping of headers.
package messaging
