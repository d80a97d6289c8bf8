package registry

import "fmt"

// A process with direct connections holds a shared advisory lock in the sessions that serve its leases, and has the
// lock's key in the names of its report, its members and its leases. PostgreSQL drops the lock when the process dies, so
// others need not wait until those rows expire. A frozen process keeps the lock. Behind a pooler, a name has no key.

// SessionSuffix returns the end of the names of a process that holds the lock with this positive key.
func SessionSuffix(key int64) string { return fmt.Sprintf("@%x", key) }

// SessionEndedSQL is true if name has a [SessionSuffix] whose lock no session holds. It is false on a standby server,
// which does not see the locks. It reads pg_locks at most once in a statement, and only for such a name.
func SessionEndedSQL(name string) string {
	key := `substring(` + name + ` FROM '@([0-9a-f]+)(?:#[01]+)?$')` // the owner of a projection may have a further suffix
	return `(CASE WHEN ` + key + ` IS NULL OR pg_is_in_recovery() THEN false ELSE ` + key + ` <> ALL (ARRAY(
  SELECT to_hex(held.classid::bigint << 32 | held.objid::bigint) FROM pg_locks held WHERE held.locktype = 'advisory' AND held.objsubid = 1)) END)`
}

// AbandonedSQL is true if the worker named taker may replace owner before its lease or membership expires. The owner
// may only have lost its connections, so that is limited to consumers whose work the fence rolls back. A taker that
// lacks its own lock cannot judge by it, as when a hook of the application releases all locks.
func AbandonedSQL(consumer, version, owner, taker string) string {
	return `(CASE WHEN ` + owner + ` <> ` + taker + ` AND (SELECT ` + KindSQL("own.kind", Kind.isFenced) + ` FROM {schema}.consumers own WHERE ` + ownRows(consumer, version) + `)
  THEN ` + SessionEndedSQL(owner) + ` AND NOT ` + SessionEndedSQL(taker) + ` ELSE false END)`
}

// LapsedSQL selects the owner and the expiry of each lease that has expired.
const LapsedSQL = `SELECT own.owner, own.expires_at FROM {schema}.segments own WHERE own.expires_at < clock_timestamp()`
