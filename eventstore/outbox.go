package eventstore

// OutboxMessage is a message in the outbox. It is either an event of the log or a standalone message, such as a command
// or the result of [Route.Map].
type OutboxMessage struct {
	// RecordedEvent is the event. In a standalone message, Stream and Version are zero, and PartitionKey is the
	// message's key.
	RecordedEvent
	// Topic is the destination of the message. An event that is published on several topics has the same position on
	// all of them.
	Topic string
}
