package eventlog

// BlockSize is the number of positions in a block of the outbox. An outbox row holds one message, or refers to a run of
// one stream's events. A run never crosses a multiple of BlockSize, so a search for the rows that reach beyond a position
// starts at that position's block.
const BlockSize = 4096

// BlockStart returns the first position of the block that contains position.
func BlockStart(position int64) int64 { return position &^ (BlockSize - 1) }

// BlockStartSQL is [BlockStart] in SQL.
func BlockStartSQL(position string) string { return `((` + position + ` >> 12) << 12)` }

// MessageCountSQL is the number of messages of the outbox row o.
const MessageCountSQL = `coalesce(o.to_version - o.from_version + 1, 1)`

// MessagesSQL is a subquery of the outbox rows that have a message in (after, through], in no order. An empty through
// means the end of the log. The planner merges it into the outer query, which can add conditions and an order.
func MessagesSQL(columns, after, through string) string {
	return `(SELECT ` + columns + ` FROM {schema}.outbox o
  WHERE o.first_position >= ` + BlockStartSQL(after) + ` AND o.last_position > ` + after + upTo("o.first_position", through) + `)`
}

// CommandsSQL is like [MessagesSQL], for the commands that follow a position. A command has a row of its own.
func CommandsSQL(columns, after string) string {
	return `(SELECT ` + columns + ` FROM {schema}.outbox o WHERE o.topic = 'commands' AND o.first_position > ` + after + `)`
}

// CleanedSQL is the position up to which the outbox has been cleaned of all topics.
const CleanedSQL = `(SELECT outbox_cleaned FROM {schema}.store WHERE singleton)`

// TopicCleanedSQL is the last position of a topic that has been cleaned from the outbox, or 0.
func TopicCleanedSQL(topic string) string {
	return `coalesce((SELECT t.cleaned FROM {schema}.outbox_topics t WHERE t.topic = ` + topic + `), 0)`
}
