package registry

import "slices"

// This file has the questions that other packages ask about consumers inside their own statements. The arguments of the
// functions are SQL expressions, never values. The alias own cannot hide a table of the surrounding statement.

func ownRows(name, version string) string {
	return "own.consumer = " + name + " AND own.version = " + version
}

// PausedSQL selects the kind and name of the projections and inboxes whose versions are all paused.
const PausedSQL = `SELECT kind, consumer FROM {schema}.consumers WHERE kind IN ('projection', 'inbox')
 GROUP BY kind, consumer HAVING bool_and(state = 'paused')`

// RegisteredSQL selects the name and version of the consumers of some kinds. Without kinds, it selects all.
func RegisteredSQL(kinds ...Kind) string {
	condition := "true"
	if len(kinds) > 0 {
		condition = KindSQL("kind", func(k Kind) bool { return slices.Contains(kinds, k) })
	}
	return "SELECT consumer, version FROM {schema}.consumers WHERE " + condition
}

var (
	// SubscribedSQL selects the names of the projections that read a topic instead of the log.
	SubscribedSQL = "SELECT DISTINCT consumer FROM {schema}.consumers WHERE kind = 'projection' AND NOT " + ReadsLogSQL("source")

	// SagaSubscribersSQL selects the consumers of sagas that read a topic or may yet do so, and since when they are in
	// their state.
	SagaSubscribersSQL = "SELECT consumer, version, since FROM {schema}.consumers WHERE kind = 'saga' AND (source = '" + AnySource + "' OR " + ReadsTopicSQL("source") + ")"
)

// SagaRetiredSQL is true if an operator has retired the consumer of a saga. It is NULL if that is not registered.
func SagaRetiredSQL(name, version string) string {
	return "(SELECT own.state = 'paused' AND " + Retired.SQL("own.reason") + " FROM {schema}.consumers own WHERE " + ownRows(name, version) + ")"
}

// StateSQL is the stored state of a consumer, or NULL if it is not registered.
func StateSQL(name, version string) string {
	return "(SELECT own.state FROM {schema}.consumers own WHERE " + ownRows(name, version) + ")"
}

// InputSQL selects the name, version, kind and source of version $2 of consumer $1.
const InputSQL = `SELECT consumer, version, kind, source FROM {schema}.consumers WHERE consumer = $1 AND version = $2`

// CheckpointSQL is the position that a consumer has reached in every partition, or NULL if it has no segments.
func CheckpointSQL(name, version string) string {
	return "(SELECT min(own.floor) FROM {schema}.segments own WHERE " + ownRows(name, version) + ")"
}

// DispatcherCheckpointSQL is [CheckpointSQL] for the dispatcher. Every command up to it has finished, or waits in
// the table of package queue.
const DispatcherCheckpointSQL = `(SELECT min(own.floor) FROM {schema}.segments own WHERE own.consumer = 'commands' AND own.version = 1)`

// SegmentCheckpointsSQL selects each partition of a consumer with the checkpoint of its segment, as floor.
func SegmentCheckpointsSQL(name, version string) string {
	return `SELECT n AS partition, own.floor FROM {schema}.segments own CROSS JOIN generate_series(own.first_partition, own.last_partition) n
 WHERE ` + ownRows(name, version)
}

// AheadSQL selects the partitions that are ahead of their segment, with their checkpoint as applied.
func AheadSQL(name, version string) string {
	return "SELECT own.partition, own.applied FROM {schema}.checkpoints own WHERE " + ownRows(name, version) + " AND own.topic = ''"
}

// AppliedSQL is the position that a consumer has reached in one partition, or NULL if it has no segments.
func AppliedSQL(name, version, partition string) string {
	of := ownRows(name, version) + " AND " + partition
	return `greatest((SELECT max(own.floor) FROM {schema}.segments own WHERE ` + of + ` BETWEEN own.first_partition AND own.last_partition),
  (SELECT max(own.applied) FROM {schema}.checkpoints own WHERE ` + of + ` = own.partition))`
}

// SummarySQL selects one row about a consumer's segments. It counts them, and those that are leased. The columns
// furthest, epoch and committed_at are the highest checkpoint, fencing token and time of a commit.
func SummarySQL(name, version string) string {
	return `
SELECT count(*)::int AS segments, (count(*) FILTER (WHERE own.expires_at > clock_timestamp()))::int AS leased,
       max(own.floor) AS furthest, max(own.epoch) AS epoch, max(own.committed_at) AS committed_at
  FROM {schema}.segments own WHERE ` + ownRows(name, version)
}

// ProjectionReachedSQL is true if a segment of any projection has reached a position.
func ProjectionReachedSQL(position string) string {
	return "EXISTS (SELECT FROM {schema}.segments JOIN {schema}.consumers USING (consumer, version) WHERE kind = 'projection' AND floor >= " + position + ")"
}

// RestartingSQL selects the name and version of each consumer whose process has died since its last progress, with its
// [RestartsSQL] and [SuspectedSQL]. The likeliest cause comes first. Unless suspects is set, it does not read that table.
func RestartingSQL(suspects bool) string {
	deaths, isolated := "0", "false"
	if suspects {
		deaths, isolated = SuspectedSQL, IsolatedSQL
	}
	// Other messages may succeed between the deaths on one. The last of its deaths may be a call in progress.
	restarts := `greatest(` + RestartsSQL + `, CASE WHEN s.expires_at <= s.restarts_settle_at THEN ` + deaths + ` - 1 END)`
	return `
SELECT consumer, version, max(` + restarts + `), max(` + deaths + `) FROM {schema}.segments s
 WHERE ` + restarts + ` > 0 AND (NOT ` + isolated + ` OR ` + deaths + ` > 1) GROUP BY consumer, version ORDER BY 4 DESC, 3 DESC, consumer`
}

// Questions about leases. Those that run for each heartbeat or command read segments_of.
const (
	// UnownedSQL is the sorted array of the segments of version $2 of consumer $1 that wait for a worker.
	UnownedSQL = `ARRAY(SELECT s.segment FROM {schema}.segments_of($1, $2) s, {schema}.consumers c
              WHERE c.consumer = $1 AND c.version = $2 AND c.state = 'running' AND s.expires_at < clock_timestamp() ORDER BY s.segment)`

	// HoldsSQL is true if segment $3 of that consumer still has the fencing token $4.
	HoldsSQL = `EXISTS (SELECT FROM {schema}.segments s WHERE s.consumer = $1 AND s.version = $2 AND s.segment = $3 AND s.epoch = $4)`

	// LeasesSQL selects every segment with its restarts and its latest commit. The owner is NULL unless it is leased.
	LeasesSQL = `
SELECT s.consumer, s.version, s.segment, CASE WHEN s.expires_at > clock_timestamp() THEN s.owner END AS owner,
       ` + RestartsSQL + ` AS restarts, CASE WHEN isfinite(s.committed_at) THEN s.committed_at END AS committed
  FROM {schema}.segments s`
)

// SubscriptionsSQL selects the topics that a consumer subscribes to, each with its state and start_position. Package
// outbox writes them, but lower layers ask too.
func SubscriptionsSQL(name, version string) string {
	return "SELECT own.topic, own.state, own.start_position FROM {schema}.subscribers own WHERE " + ownRows(name, version)
}

// AwaitsMessageSQL is true if the row c of consumers must see the row o of the outbox: it reads every topic, or it
// follows the topic of o from an earlier position.
func AwaitsMessageSQL(c, o string) string {
	return "(" + KindSQL(c+".kind", func(k Kind) bool { return k.Reads() == FromOutbox }) + " OR EXISTS (SELECT FROM (" +
		SubscriptionsSQL(c+".consumer", c+".version") + ") b WHERE b.topic = " + o + ".topic AND b.state = 'following' AND b.start_position < " + o + ".last_position))"
}

// AnyWorkerSQL is true if a process holds the lease of any segment.
var AnyWorkerSQL = "EXISTS (SELECT FROM {schema}.segments own WHERE " + HasWorkerSQL("own") + ")"

// SagasSQL selects the name of each installed saga and reactor, as saga.
var SagasSQL = "SELECT " + SagaOfSQL("own.consumer") + " AS saga FROM {schema}.consumers own WHERE " + IsSagaEventsSQL("own")
