package parking

import (
	"time"

	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// This file has the questions that other packages ask about blocked keys inside their own statements. The arguments of
// the functions are SQL expressions, never values.

func keysOf(consumer, version string) string {
	return " FROM {schema}.parked own WHERE own.consumer = " + consumer + " AND own.version = " + version
}

// IsBacklogSQL is true if the row p of the table parked is a tenant's backlog, and false if it is a blocked key.
func IsBacklogSQL(p string) string { return "(" + p + ".last_partition IS NOT NULL)" }

// BacklogsSQL selects the backlogs of all consumers. A backlog holds the events of its tenant from first_position to
// last_position, in the partitions from partition to last_partition. queued is about their number.
const BacklogsSQL = `
SELECT consumer, version, sequence, {schema}.tenant_of(sequence) AS tenant, partition, last_partition, first_position, last_position, queued, since
  FROM {schema}.parked WHERE last_partition IS NOT NULL`

// BacklogOldestSQL is a time before which no event of the row b of [BacklogsSQL] was recorded, or NULL if it has none
// left. It reads several events, because their times are only roughly in log order.
func BacklogOldestSQL(b string) string {
	return "(SELECT min(own.recorded_at) FROM " + eventlog.NextSQL("e.recorded_at", b+".first_position - 1", b+".last_position", "100") + " own)"
}

// BacklogStartSQL is the position from which a backlog holds back the events of a partition key, or NULL.
func BacklogStartSQL(consumer, version, key, partition string) string {
	return "(SELECT min(own.first_position)" + keysOf(consumer, version) + " AND " + partition + " BETWEEN own.partition AND own.last_partition" +
		" AND {schema}.tenant_of(own.sequence) = {schema}.tenant_of(" + key + "))"
}

// HoldsUpSQL is true if a consumer has a blocked key or a backlog of one of an array of tenants.
func HoldsUpSQL(consumer, version, tenants string) string {
	return "EXISTS (SELECT FROM unnest(" + tenants + ") t(name), LATERAL (SELECT" + keysOf(consumer, version) +
		" AND {schema}.tenant_of(own.sequence) = t.name LIMIT 1) k)"
}

// HasBlockedSQL is true if a consumer has a blocked key or a backlog.
func HasBlockedSQL(consumer, version string) string {
	return "EXISTS (SELECT" + keysOf(consumer, version) + ")"
}

// HoldersSQL selects the keys for which a consumer waits before a commit. tenant is NULL unless only that tenant waits.
func HoldersSQL(consumer, version string) string {
	return "SELECT own.sequence, own.state, own.holds_from, own.since, own.due_at, (SELECT {schema}.tenant_of(b.sequence) FROM {schema}.parked b" +
		" WHERE {schema}.tenant_of(b.sequence) = {schema}.tenant_of(own.sequence) AND b.consumer = own.consumer AND b.version = own.version AND " +
		IsBacklogSQL("b") + " LIMIT 1) AS tenant" + keysOf(consumer, version) + " AND own.holds_from IS NOT NULL"
}

// FirstBlockedSQL is the lowest position that waits at a blocked key or in a backlog of a consumer, or NULL.
func FirstBlockedSQL(consumer, version string) string {
	return "(SELECT min(own.first_position)" + keysOf(consumer, version) + ")"
}

// WaitingSQL selects the blocked keys and backlogs of a consumer, with the positions between which their events wait.
func WaitingSQL(consumer, version string) string {
	return "SELECT own.sequence, own.first_position, own.last_position" + keysOf(consumer, version)
}

// BlockedKeySQL selects the state of a key. It has no row unless the key is blocked.
func BlockedKeySQL(consumer, version, topic, key string) string {
	return "SELECT own.state, own.due_at, own.since, own.queued, own.first_position, own.last_position" + keysOf(consumer, version) +
		" AND own.topic = " + topic + " AND own.sequence = " + key
}

// CountsSQL counts the blocked keys by state, for each consumer and version that has any. It also selects the number of
// queued messages, and since when the oldest key and the oldest parked key have been blocked.
const CountsSQL = `
SELECT consumer, version, count(*) FILTER (WHERE state = 'retrying') AS retrying, count(*) FILTER (WHERE state = 'parked') AS parked,
       count(*) FILTER (WHERE state = 'draining') AS draining, sum(queued) AS queued,
       min(since) AS oldest, min(since) FILTER (WHERE state = 'parked') AS oldest_parked
  FROM {schema}.parked WHERE last_partition IS NULL GROUP BY consumer, version`

// OpenSQL selects the dead letters that block a key, without their payloads. The planner merges it into the surrounding
// statement, which can therefore use the index of open dead letters.
const OpenSQL = `
SELECT letter, consumer, version, topic, sequence, position, state, id, stream_id, type, tenant, correlation_id, causation_id,
       recorded_at, errors, last_failed_at
  FROM {schema}.letters WHERE state IN ('retrying', 'parked')`

// OpenOfKeySQL is [OpenSQL] for one key, and with only columns that the role of a reader may read.
func OpenOfKeySQL(consumer, version, topic, key string) string {
	return "SELECT own.letter, own.position, own.state" + lettersOf(consumer, version) +
		" AND own.topic = " + topic + " AND own.sequence = " + key + " AND own.state IN ('retrying', 'parked')"
}

// CauseOfKeySQL selects the handler and the fingerprint of the dead letter that blocks a key, if there is one.
func CauseOfKeySQL(consumer, version, topic, key string) string {
	return "SELECT own.handler, own.fingerprint" + lettersOf(consumer, version) +
		" AND own.topic = " + topic + " AND own.sequence = " + key + " AND own.state IN ('retrying', 'parked') LIMIT 1"
}

func lettersOf(consumer, version string) string {
	return " FROM {schema}.letters own WHERE own.consumer = " + consumer + " AND own.version = " + version
}

// HasFailedSQL is true if a consumer has a dead letter in any state.
func HasFailedSQL(consumer, version string) string {
	return "EXISTS (SELECT" + lettersOf(consumer, version) + ")"
}

// FailedKeysSQL selects the keys for which a consumer has a dead letter in any state.
func FailedKeysSQL(consumer, version string) string {
	return "SELECT DISTINCT own.sequence" + lettersOf(consumer, version)
}

// DiscardedSQL selects the discarded dead letters of a consumer.
func DiscardedSQL(consumer, version string) string {
	return "SELECT own.topic, own.sequence, own.position" + lettersOf(consumer, version) + " AND own.state = 'discarded'"
}

// isDeferred is true for the dead letter own if its message did not fail, but was put off with [ErrDeferred].
var isDeferred = "'" + ErrDeferred.Error() + "' = ANY (own.errors)"

// DeferredSQL selects the dead letters of messages that were put off with [ErrDeferred].
var DeferredSQL = "SELECT own.consumer, own.version, own.topic, own.position FROM {schema}.letters own WHERE " + isDeferred

// BlockerSQL selects the message at which the row p of the table parked is blocked.
func BlockerSQL(p string) string {
	return "SELECT own.type, own.errors[1] AS error, " + isDeferred + " AS deferred" + lettersOf(p+".consumer", p+".version") +
		" AND own.topic = " + p + ".topic AND own.sequence = " + p + ".sequence AND own.state IN ('retrying', 'parked') LIMIT 1"
}

// PlannedSQL selects the keys that a running redrive has yet to finish, with the ID of that redrive.
const PlannedSQL = `
SELECT r.redrive, r.consumer, r.version, i.topic, i.sequence FROM {schema}.redrives r
  JOIN {schema}.redrive_items i ON i.redrive = r.redrive AND i.state IN ('waiting', 'running') WHERE r.state = 'running'`

// RedrivenSQL is true if a redrive has delivered a dead letter of a key, and began after the message at a position of
// this store's log was written. What that delivery has caused lies at a later position.
func RedrivenSQL(consumer, version, key, position string) string {
	return "EXISTS (SELECT FROM {schema}.redrives own, LATERAL (SELECT FROM {schema}.redrive_items item" +
		" WHERE item.redrive = own.redrive AND item.sequence = " + key + " AND item.state = 'succeeded' LIMIT 1) delivered" +
		" WHERE own.consumer = " + consumer + " AND own.version = " + version + " AND own.through >= " + position + ")"
}

// ConsumerStatus counts the blocked partition keys of one consumer version.
type ConsumerStatus struct {
	Consumer string `json:"consumer"`
	Version  int    `json:"version"`
	// Retrying counts the keys with a scheduled retry, Parked those that wait for an operator, and Draining those whose
	// queued messages are being processed.
	Retrying int64 `json:"retrying"`
	Parked   int64 `json:"parked"`
	Draining int64 `json:"draining"`
	// Queued is the number of messages known to be queued behind the failed ones.
	Queued int64 `json:"queued"`
	// Oldest is the earliest time at which one of the keys was blocked. OldestParked is the same for the parked keys.
	// Each is zero if there is no such key.
	Oldest       time.Time `json:"oldest,omitzero"`
	OldestParked time.Time `json:"oldest_parked,omitzero"`
	// Plans is the number of running plans.
	Plans int `json:"plans"`
}
