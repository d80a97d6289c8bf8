// Package outbox publishes committed events and messages to a message broker through a transactional outbox. An append
// writes its outbox rows in the same transaction as its events, and a relay publishes them afterwards.
//
// # Publish events
//
// Create a [Broker] and pass it to the App of package daybook, which runs the relay. Error handling is omitted here.
//
//	broker, err := kafka.New(url, kafka.Config{})
//	defer broker.Close()
//
//	app := daybook.New(pool, daybook.Config{})
//	app.Publish("ledger", broker)
//
// Publish sends every event appended from then on; App.PublishRoute filters or maps events. Five packages provide a
// Broker, and any Watermill publisher works too:
//
//   - [github.com/daybook-go/daybook/outbox/jetstream] for NATS JetStream
//   - [github.com/daybook-go/daybook/outbox/kafka] for Apache Kafka
//   - [github.com/daybook-go/daybook/outbox/rabbitmq] for RabbitMQ
//   - [github.com/daybook-go/daybook/outbox/redisstream] for Redis Streams
//   - [github.com/daybook-go/daybook/outbox/sqlqueue] for a queue in PostgreSQL
//
// # Publish other messages
//
// [Enqueue] adds a message that is not an event to your own transaction. app.WithTx(tx).Publish does the same, and also
// wakes the relay after the commit. An App that publishes no events needs app.Relay(broker) to send it.
//
//	err := outbox.Enqueue(ctx, tx, outbox.Message{Topic: "mail", Key: address, Type: "mail.invite", Data: body})
//
// # Consume a topic
//
// Another service consumes a topic with package [github.com/daybook-go/daybook/outbox/inbox], or parses the CloudEvents
// headers of its messages with [Decode]. [Live] is a lossy listener for notifications. A Watermill router uses a
// [Marshaler] and [NewDeduplicationKey].
//
// The store's own projections and sagas normally read the log. App.Subscribe feeds them from the broker instead.
//
// # Guarantees
//
//   - A message is published if and only if the transaction that wrote it has committed.
//   - Delivery is at least once. A duplicate has the same ID, headers and payload. With App.Subscribe, each message
//     takes effect in PostgreSQL once.
//   - The messages of one topic and partition are published in log order. All messages of a stream or partition key are
//     in one partition.
//   - Each message carries its position and its predecessor's, so consumers can detect lost, duplicated and reordered
//     messages. A head message ([KindHead]) reveals the loss of a partition's last message.
//   - A message that the broker rejects delays only its own topic and partition key, which other keys overtake. During
//     an outage the relay waits.
//   - A message is removed after it is published and every subscriber has processed it. A subscriber can hold it
//     back for at most [Config.Retention].
//
// [Config] describes failures and publisher settings. Package [github.com/daybook-go/daybook/outbox/deadletter] redrives
// and discards rejected messages.
package outbox
