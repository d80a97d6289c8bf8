package parking

// This file has the questions that other packages ask about blocked keys inside their own statements. The arguments of
// the functions are SQL expressions, never values.

func keysOf(consumer, version string) string {
	return " FROM {schema}.parked own WHERE own.consumer = " + consumer + " AND own.version = " + version
}

// HasBlockedSQL is true if a consumer has a blocked key.
func HasBlockedSQL(consumer, version string) string {
	return "EXISTS (SELECT" + keysOf(consumer, version) + ")"
}

// FirstBlockedSQL is the lowest position that waits at a blocked key of a consumer, or NULL.
func FirstBlockedSQL(consumer, version string) string {
	return "(SELECT min(own.first_position)" + keysOf(consumer, version) + ")"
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
  FROM {schema}.parked GROUP BY consumer, version`
