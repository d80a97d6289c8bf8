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

// PartitionRowsSQL is a subquery of the first outbox rows of a hash partition that start after a position. It covers all
// topics, so that limit bounds the scan.
func PartitionRowsSQL(columns, partition, after, limit string) string {
	return `(SELECT ` + columns + ` FROM {schema}.outbox o WHERE o.partition = ` + partition + ` AND o.first_position > ` + after + `
  ORDER BY o.first_position LIMIT ` + limit + `)`
}

// NextRowsSQL is [PartitionRowsSQL] for all hash partitions.
func NextRowsSQL(columns, after, limit string) string {
	return `(SELECT ` + columns + ` FROM {schema}.outbox o WHERE o.first_position > ` + after + ` ORDER BY o.first_position LIMIT ` + limit + `)`
}

// ContentsSQL is a lateral subquery of the position, type and headers of each message of the outbox row o.
const ContentsSQL = `LATERAL (
  SELECT o.first_position AS position, o.type, o.headers WHERE o.data IS NOT NULL
  UNION ALL
  SELECT v.position, v.type, v.headers FROM {schema}.events v
   WHERE v.stream_id = o.stream_id AND v.version BETWEEN o.from_version AND o.to_version AND v.position BETWEEN o.first_position AND o.last_position)`

// TopicsSQL selects the topics that have been cleaned, and then the topic of each outbox row. The caller limits the scan.
const TopicsSQL = `SELECT topic FROM {schema}.outbox_topics UNION ALL SELECT topic FROM {schema}.outbox`

// CleanedSQL is the position up to which the outbox has been cleaned of all topics.
const CleanedSQL = `(SELECT outbox_cleaned FROM {schema}.store WHERE singleton)`

// TopicCleanedSQL is the last position of a topic that has been cleaned from the outbox, or 0.
func TopicCleanedSQL(topic string) string {
	return `coalesce((SELECT t.cleaned FROM {schema}.outbox_topics t WHERE t.topic = ` + topic + `), 0)`
}
