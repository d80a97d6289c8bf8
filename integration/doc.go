// Package integration tests the broker packages below outbox against running brokers. It is a separate module so that
// Daybook does not depend on broker servers.
//
// Each directory tests one broker, also while relays, consumers and the broker are killed:
//
//	jetstream    NATS JetStream, also as three nodes of which one is lost
//	rabbitmq     RabbitMQ with quorum queues
//	kafka        the Kafka protocol, spoken by a fake
//	redisstream  Redis streams
//	sqlqueue     tables of another PostgreSQL, by watermill-sql
//	gochannel    Watermill's channel within one process
//
// Package brokertest is what they have in common. docs/reference/brokers.md says what each broker can and cannot promise.
//
//	go run ./cmd/dev integration           a tenth of the size
//	FULL=1 go run ./cmd/dev integration    all of it
package integration
