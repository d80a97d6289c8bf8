package eventlog

// The fragments in this file are for statements that must see the log and other tables in one snapshot. Their arguments
// are SQL expressions. A fragment that takes columns reads only those and the position, which matters to roles with
// column grants. It names its rows e in events and o in the outbox, so an argument cannot refer to an outer e or o.

// EndSQL is the position of the last committed event, or 0.
const EndSQL = `(SELECT coalesce(max(position), 0) FROM {schema}.events)`

// EndAfterSQL is the position of the last committed event, or NULL unless that follows after. It skips the earlier table
// partitions.
func EndAfterSQL(after string) string {
	return `(SELECT max(e.position) FROM {schema}.events e WHERE e.position > ` + after + `)`
}

// HeadSQL is the highest committed position of an event or an outbox row, or NULL if that is below from. It uses max,
// which reads the index from its end. With EXISTS, the planner may scan a table that was never analyzed.
func HeadSQL(from string) string {
	return `greatest((SELECT max(position) FROM {schema}.events WHERE position >= ` + from + `),
         (SELECT max(first_position) FROM {schema}.outbox WHERE first_position >= ` + from + `))`
}

// NextSQL is a subquery of the first events in (after, through]. An empty through means the end of the log.
func NextSQL(columns, after, through, limit string) string {
	return `(SELECT ` + columns + ` FROM {schema}.events e WHERE e.position > ` + after + upTo("e.position", through) + `
  ORDER BY e.position LIMIT ` + limit + `)`
}

// NextTimeSQL is the time of the first event in (after, through], or NULL. An empty through means the end of the log.
func NextTimeSQL(after, through string) string { return NextSQL("e.recorded_at", after, through, "1") }

// LatestSQL is a subquery of the last events up to a position, newest first.
func LatestSQL(columns, through, limit string) string {
	return `(SELECT ` + columns + ` FROM {schema}.events e WHERE e.position <= ` + through + ` ORDER BY e.position DESC LIMIT ` + limit + `)`
}

// AtSQL is a column of the event at a position, or NULL if there is none.
func AtSQL(column, position string) string {
	return `(SELECT ` + column + ` FROM {schema}.events e WHERE e.position = ` + position + ` LIMIT 1)`
}

// OfStreamSQL is a subquery of a stream's events, in no order.
func OfStreamSQL(columns, stream string) string {
	return `(SELECT ` + columns + ` FROM {schema}.events e WHERE e.stream_id = ` + stream + `)`
}

func upTo(column, through string) string {
	if through == "" {
		return ""
	}
	return ` AND ` + column + ` <= ` + through
}
