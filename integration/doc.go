// Package integration tests the broker packages below outbox against running brokers. It is a separate module, so that
// Daybook does not depend on broker servers.
//
// Each of these directories tests one broker, including a run in which relays, consumers and the broker are killed:
//
//	jetstream    NATS JetStream, also as a three-node cluster that loses a node
//	rabbitmq     RabbitMQ with quorum queues
//	kafka        an in-process fake of a Kafka cluster
//	redisstream  Redis streams
//	sqlqueue     watermill-sql tables in another PostgreSQL server
//	gochannel    Watermill's in-process channel
//
// Package brokertest holds the crash test that they share. docs/reference/brokers.md lists each broker's guarantees.
// The directories pgbouncer, failover and demo test Daybook behind a pooler, across a failover, and in a browser.
// The directory history queries history files with DuckDB and Spark, and copies them through S3.
// The directory watermill runs Watermill's router and package cqrs on published events.
// The directory moving imports the events of goes, and of tables like those of message-db and Marten.
// The directory shopspring stores that library's decimals in every place.
// The directory testdb tests postgrestest and its container, so that the main module's tests need not compile
// testcontainers.
//
//	go run ./cmd/dev integration           run at a tenth of the full size
//	FULL=1 go run ./cmd/dev integration    run at full size
package integration
