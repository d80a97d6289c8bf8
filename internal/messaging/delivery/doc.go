// Package delivery takes the messages of the outbox to their consumers. The [Relay] publishes them, a [Subscription] feeds
// workers from a broker, and a [Direct] feeds them from the outbox itself. Package outbox lists the guarantees.
package delivery
