package eventlog

// The fragments in this file are for statements that must see the log and other tables in one snapshot. Their arguments
// are SQL expressions. A fragment that takes columns reads only those and the position, which matters to roles with
// column grants. It names its rows e in events and o in the outbox, so an argument cannot refer to an outer e or o.

// EndSQL is the position of the last committed event, or 0.
const EndSQL = `(SELECT coalesce(max(position), 0) FROM {schema}.events)`

// EndWhereSQL is the position of the last committed event e that meets a condition, or 0.
func EndWhereSQL(condition string) string {
	return `(SELECT coalesce(max(e.position), 0) FROM {schema}.events e WHERE ` + condition + `)`
}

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

// RangeSQL is a subquery of the events in (after, through], in no order. An empty through means the end of the log. The
// planner merges it into the outer query, which can add conditions.
func RangeSQL(columns, after, through string) string {
	return `(SELECT ` + columns + ` FROM {schema}.events e WHERE e.position > ` + after + upTo("e.position", through) + `)`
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

// AtEachSQL selects the events at an array of positions, in log order.
func AtEachSQL(columns, positions string) string {
	return `SELECT ` + columns + ` FROM {schema}.events e WHERE e.position = ANY (` + positions + `) ORDER BY e.position`
}

// OfTypesSQL is a subquery of the events that are stored under one of an array of types, in no order.
func OfTypesSQL(columns, types string) string {
	return `(SELECT ` + columns + ` FROM {schema}.events e WHERE e.type = ANY (` + types + `))`
}

// OfStreamSQL is a subquery of a stream's events, in no order.
func OfStreamSQL(columns, stream string) string {
	return `(SELECT ` + columns + ` FROM {schema}.events e WHERE e.stream_id = ` + stream + `)`
}

// CommittedSQL is the condition that this server has seen a position commit: it has its event or outbox row, or has
// removed that. lowest is a constant lower bound, which lets the planner skip the earlier table partitions.
func CommittedSQL(position, lowest string) string {
	return `(` + position + ` <= ` + CleanedSQL + `
  OR (SELECT true FROM {schema}.events e WHERE e.position = ` + position + ` AND e.position >= ` + lowest + ` LIMIT 1) IS TRUE
  OR (SELECT true FROM {schema}.outbox o WHERE o.first_position = ` + position + ` AND o.first_position >= ` + lowest + ` LIMIT 1) IS TRUE
  OR {schema}.position_deleted(` + position + `))`
}

// TypesSQL selects the type of each event. The caller limits the scan.
const TypesSQL = `SELECT type FROM {schema}.events`

// AppendingSQL is the condition that l, a row of pg_locks, belongs to a transaction that has written events.
const AppendingSQL = `l.relation = '{schema}.events'::regclass AND l.mode = 'RowExclusiveLock'`

// HasTriggerSQL is the condition that the events table has a trigger, and that it is not disabled there.
func HasTriggerSQL(name string) string {
	return `EXISTS (SELECT FROM pg_trigger g WHERE g.tgrelid = '{schema}.events'::regclass AND g.tgname = ` + name + ` AND g.tgenabled <> 'D')`
}

// TriggerFiresSQL is the condition that a trigger exists and fires for every append. It checks each table partition,
// because its copy of the trigger can be disabled separately.
func TriggerFiresSQL(name string) string {
	return `((SELECT bool_and(g.tgenabled IN ('O', 'A')) FROM pg_trigger g WHERE g.tgname = ` + name + ` AND g.tgrelid IN (
  SELECT '{schema}.events'::regclass::oid UNION ALL SELECT inhrelid FROM pg_inherits WHERE inhparent = '{schema}.events'::regclass)) IS TRUE)`
}

func upTo(column, through string) string {
	if through == "" {
		return ""
	}
	return ` AND ` + column + ` <= ` + through
}
