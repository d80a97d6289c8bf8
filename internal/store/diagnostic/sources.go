package diagnostic

import "regexp"

// source is a view or function that Daybook can do without.
type source struct {
	name    string
	probe   string // an expression that fails if the source is refused
	standIn string // has the columns that Daybook reads; empty if only SQL functions use the source, and catch the refusal
	effect  string // what is off without it
}

// use matches the name with its arguments, which may contain one level of parentheses.
func (c source) use() *regexp.Regexp {
	return regexp.MustCompile(`\b` + c.name + `\b(?:\((?:[^()]|\([^()]*\))*\))?`)
}

const (
	noSessions = "long transactions are not reported, blockers have no name or age, and frozen sessions and silent connections are not ended"
	noSlots    = "lagging replication slots are not reported"
	noBacklog  = "a token read on a standby can report a stopped projection that has just resumed"
	noStamp    = "consistency boundaries are not cached"
	noCounters = "a projection's Setup must leave the existing tables that it changes empty"
	noProgress = "the locks of vacuum and index builds are not recognized"

	noPIDs = `(SELECT 0 AS pid WHERE false)`

	// lockingSessions lists each process that is in a transaction, unless its locks show that it uses another database. It
	// may list too many and never too few, because an erasure waits for them.
	lockingSessions = `(
SELECT k.pid, d.oid AS datid, d.datname, 0::oid AS usesysid, NULL::name AS usename, NULL::int AS leader_pid,
       NULL::text AS application_name, NULL::text AS state, NULL::text AS wait_event_type, NULL::text AS wait_event, NULL::text AS query,
       NULL::timestamptz AS xact_start, NULL::timestamptz AS query_start, NULL::timestamptz AS state_change,
       (array_agg(k.transactionid) FILTER (WHERE k.locktype = 'transactionid' AND k.mode = 'ExclusiveLock'))[1] AS backend_xid,
       NULL::xid AS backend_xmin
  FROM pg_locks k JOIN pg_database d ON d.datname = current_database()
 WHERE k.pid IS NOT NULL GROUP BY k.pid, d.oid, d.datname HAVING bool_and(coalesce(k.database, 0) IN (0, d.oid)))`
)

var sources = []source{
	{"pg_stat_activity", `EXISTS (SELECT FROM pg_stat_activity)`, lockingSessions, noSessions},
	{"pg_stat_get_activity", `EXISTS (SELECT FROM pg_stat_get_activity(0))`, lockingSessions, noSessions},
	{"pg_blocking_pids", `pg_blocking_pids(0)`, `'{}'::int[]`, "a waiting session is not traced to the holder of its lock"},
	{"pg_prepared_xacts", `EXISTS (SELECT FROM pg_prepared_xacts)`,
		`(SELECT NULL::xid AS transaction, '' AS gid, now() AS prepared, ''::name AS owner WHERE false)`, "prepared transactions have no name"},
	{"pg_stat_progress_vacuum", `EXISTS (SELECT FROM pg_stat_progress_vacuum)`, noPIDs, noProgress},
	{"pg_stat_progress_create_index", `EXISTS (SELECT FROM pg_stat_progress_create_index)`, noPIDs, noProgress},
	{"pg_settings", `EXISTS (SELECT FROM pg_settings)`, `(SELECT '' AS name, '' AS setting, '' AS source WHERE false)`,
		"a read-only database is noticed only when writes fail, and the CLI keeps the role's timeouts"},

	{"pg_stat_get_wal_senders", `EXISTS (SELECT FROM pg_stat_get_wal_senders())`, `(SELECT 0 AS pid, '' AS state WHERE false)`,
		"a missing standby is noticed only when commits wait"},
	{"pg_replication_slots", `EXISTS (SELECT FROM pg_replication_slots)`,
		`(SELECT ''::name AS slot_name, false AS active, NULL::pg_lsn AS restart_lsn WHERE false)`, noSlots},
	{"pg_current_wal_lsn", `CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_lsn() END`, `NULL::pg_lsn`, noSlots},
	{"pg_last_wal_receive_lsn", `pg_last_wal_receive_lsn()`, "", noBacklog},
	{"pg_last_wal_replay_lsn", `pg_last_wal_replay_lsn()`, "", noBacklog},
	{"pg_last_xact_replay_timestamp", `pg_last_xact_replay_timestamp()`, "", "a shard treats a failover as a restore"},

	{"pg_stat_get_bgwriter_stat_reset_time", `pg_stat_get_bgwriter_stat_reset_time()`, "", noStamp},
	{"pg_relation_filenode", `pg_relation_filenode('pg_class')`, "", noStamp},
	{"pg_relation_size", `pg_relation_size('pg_class')`, "", "new stores and indexes cannot be installed"},
	{"pg_stat_get_live_tuples", `pg_stat_get_live_tuples(0)`, `0::bigint`, "the length of a long command queue is that of the last vacuum"},
	{"pg_stat_get_last_analyze_time", `pg_stat_get_last_analyze_time(0)`, `NULL::timestamptz`, "an ANALYZE by hand does not end a finding about statistics"},
	{"pg_stat_get_xact_tuples_inserted", `pg_stat_get_xact_tuples_inserted(0)`, `0::bigint`, noCounters},
	{"pg_stat_get_xact_tuples_updated", `pg_stat_get_xact_tuples_updated(0)`, `0::bigint`, noCounters},
	{"pg_stat_get_xact_tuples_deleted", `pg_stat_get_xact_tuples_deleted(0)`, `0::bigint`, noCounters},
}
