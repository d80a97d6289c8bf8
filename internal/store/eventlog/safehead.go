package eventlog

const (
	// registeredX computes X, the position above which an open append writes. The append's advisory lock carries only
	// the low 31 bits of X, so the other bits come from H, the highest committed position. An append that registered
	// after H was read gets an X above H, which does not lower the safe head.
	registeredX = `h.h - ((h.h - l.objid::bigint + 16777216) & 2147483647) + 16777216`

	registeredLocks = `l.locktype = 'advisory' AND l.granted AND l.objsubid = 2 AND l.classid = '{schema}.log_position'::regclass::oid
       AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())`

	// UnsafeSQL lists the broken conditions of the safe head, each with its subject, cause and remedy: the sequence must
	// hand out positions in order, and a trigger must register every writer before it inserts.
	UnsafeSQL = `
SELECT 'log_position', format('the sequence log_position caches %s values', seqcache), 'run ALTER SEQUENCE {schema}.log_position CACHE 1'
  FROM ` + cachingSequence + `
UNION ALL
SELECT log, format('the trigger register on %s does not fire', log),
       format('run ALTER TABLE {schema}.%s ENABLE TRIGGER register, and leave session_replication_role at its default', log)
  FROM unnest(ARRAY['events', 'outbox']) log
 WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('{schema}.' || log) AND ` + registers + `)`

	cachingSequence = `pg_sequence WHERE seqrelid = '{schema}.log_position'::regclass AND seqcache <> 1`

	registers = `tgname = 'register' AND tgenabled::text IN ('A', CASE current_setting('session_replication_role') WHEN 'replica' THEN 'R' ELSE 'O' END)`

	// heldIfUnsafe is 0 while a condition of UnsafeSQL is broken, and otherwise NULL. Readers then wait and skip nothing.
	// The statements that break or restore a condition wait for the open appends.
	heldIfUnsafe = `CASE WHEN EXISTS (SELECT FROM ` + cachingSequence + `)
       OR NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '{schema}.events'::regclass AND ` + registers + `)
       OR NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = '{schema}.outbox'::regclass AND ` + registers + `) THEN 0 END`

	// SafeHeadSQL reads the highest committed position H at or above $1, and the safe head.
	// The reference to h.h inside the lateral query makes PostgreSQL read H before the locks; the other order loses
	// events. The head also stays at or below the sequence, which is read after the statement's snapshot was taken.
	// The whole log is searched only if a failover lost position $1. It fails if a table partition beyond H is missing.
	SafeHeadSQL = `
WITH t AS MATERIALIZED (
  SELECT CASE WHEN x.timeline <> nullif({schema}.server_timeline(), 0) THEN ` + unrecorded + ` ELSE x.timeline_start END AS start,
         (` + LastDrawnSQL + `) AS drawn
    FROM {schema}.store x WHERE x.singleton),
h AS MATERIALIZED (
  SELECT coalesce(greatest((SELECT max(position) FROM {schema}.events WHERE position >= $1::bigint /*bound position*/),
                           (SELECT max(first_position) FROM {schema}.outbox WHERE first_position >= $1::bigint /*bound first_position*/)),
                  CASE WHEN $1::bigint BETWEEN 1 AND t.start THEN {schema}.log_end(0) END) AS h, t.start, t.drawn
    FROM t),
s AS MATERIALIZED (
  SELECT h.h, least(h.h, x.x, CASE WHEN h.drawn < h.h THEN h.drawn END, ` + heldIfUnsafe + `) AS safe, h.start, h.drawn
    FROM h, LATERAL (SELECT min(` + registeredX + `) AS x FROM pg_locks l WHERE ` + registeredLocks + `) x)
SELECT s.h, s.safe, s.start, s.drawn < greatest(s.h, s.start),
       CASE WHEN $1::bigint BETWEEN 1 AND s.start AND s.h > $1::bigint THEN {schema}.position_lost($1::bigint) ELSE false END,
       set_config('daybook.safe', coalesce(s.safe, 0)::text, true)
  FROM s WHERE CASE WHEN s.drawn <= s.h THEN true ELSE {schema}.require_history(coalesce(s.h, $1::bigint - 1)) END`

	// DrawnHeadSQL reads a position at or below which every append has ended, so that a later statement sees their
	// events. Unlike the safe head, it need not be a committed position, and it reads neither log. As in SafeHeadSQL,
	// the position must be read before the locks.
	DrawnHeadSQL = `
WITH h AS MATERIALIZED (SELECT (` + LastDrawnSQL + `) AS h)
SELECT least(h.h, x.x, ` + heldIfUnsafe + `) FROM h, LATERAL (SELECT min(` + registeredX + `) AS x FROM pg_locks l WHERE ` + registeredLocks + `) x`

	// unrecorded is used as the start of a timeline that ensure_timeline has not recorded yet.
	unrecorded = `9223372036854775807`

	// LastDrawnSQL reads the last position that the sequence has handed out. If the role may not read it, the error names
	// the missing grant.
	LastDrawnSQL = `SELECT {schema}.last_drawn()`

	// OpenAppendsSQL lists the transactions that are still open, and have appended, enqueued or stored an outcome. $1, unless
	// NULL, restricts the result to those of an earlier call. A prepared transaction keeps its virtual ID only until a restart.
	OpenAppendsSQL = `
SELECT coalesce(array_agg(DISTINCT l.virtualtransaction), '{}') FROM pg_locks l
 WHERE (` + registeredLocks + `
        OR l.relation = '{schema}.outcomes'::regclass AND l.mode = 'RowExclusiveLock'
       AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()))
   AND ($1::text[] IS NULL OR l.pid IS NULL OR l.virtualtransaction = ANY ($1))`

	// EndAppendSQL ends the session of the transaction with the ID $1, if that holds back the safe head, and returns whether
	// it did. It spares a commit that waits for a synchronous standby, which would become visible without one.
	EndAppendSQL = `
WITH holder AS MATERIALIZED (
  SELECT DISTINCT l.pid FROM pg_locks l JOIN pg_locks own ON own.pid = l.pid LEFT JOIN pg_stat_activity a ON a.pid = l.pid
   WHERE ` + registeredLocks + ` AND a.wait_event IS DISTINCT FROM 'SyncRep'
     AND own.locktype = 'transactionid' AND own.mode = 'ExclusiveLock' AND own.transactionid = $1::text::xid8::xid)
SELECT coalesce(bool_or(pg_terminate_backend(pid)), false) FROM holder`

	// AnyBlockerSQL reports whether [BlockerSQL] has a row. It does not read the server's sessions, and is planned once.
	AnyBlockerSQL = `SELECT EXISTS (SELECT FROM pg_locks l WHERE ` + registeredLocks + `)`

	// BlockerSQL finds the open append with the lowest position. $1 is H.
	BlockerSQL = `
SELECT coalesce(l.pid, 0), coalesce(a.application_name, ''), 
       CASE WHEN l.pid IS NULL THEN 'prepared' ELSE coalesce(a.state, 'not visible to this role without pg_read_all_stats') END,
       coalesce(extract(epoch FROM clock_timestamp() - coalesce(a.xact_start, p.prepared)), 0)::float8, ` + registeredX + `, coalesce(p.gid, '')
  FROM (SELECT $1::bigint AS h) h, pg_locks l
  LEFT JOIN pg_stat_activity a ON a.pid = l.pid
  LEFT JOIN LATERAL (SELECT x.gid, x.prepared FROM pg_locks t JOIN pg_prepared_xacts x ON x.transaction = t.transactionid
                      WHERE l.pid IS NULL AND t.pid IS NULL AND t.locktype = 'transactionid'
                        AND t.virtualtransaction = l.virtualtransaction LIMIT 1) p ON true
 WHERE ` + registeredLocks + `
 ORDER BY 5, coalesce(a.xact_start, p.prepared) LIMIT 1`
)

// SlotLimit is how many bytes of write-ahead log a slot may retain before it is reported.
const SlotLimit = 1 << 30

// SlotsSQL lists the replication slots that retain at least $1 bytes.
const SlotsSQL = `
SELECT slot_name::text, active, (pg_current_wal_lsn() - restart_lsn)::bigint
  FROM pg_replication_slots s
 WHERE (pg_current_wal_lsn() - restart_lsn) >= $1::bigint
 ORDER BY slot_name`
