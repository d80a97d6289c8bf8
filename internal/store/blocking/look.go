package blocking

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/diagnostic"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Observer looks at one database. PostgreSQL does not record when a lock was granted, so an Observer remembers when it
// first saw each. The zero value is ready, and safe for concurrent use.
type Observer struct {
	// Sources holds what the database refuses.
	Sources diagnostic.Sources

	mu      sync.Mutex
	seen    map[string]time.Time // only the locks of the latest look
	commits map[string]time.Time // the same for commits

	spare sync.Mutex // held while a [Spare] is open
}

// Look returns the scene. schema is that of the store. It takes one statement unless a table is locked or a session waits.
func (o *Observer) Look(ctx context.Context, db pgsql.DB, schema string) (Scene, error) {
	var r replication
	var all []transaction
	err := o.Sources.Try(ctx, db, func() error {
		var contended bool
		row := db.QueryRow(ctx, o.Sources.Adapt(glanceSQL))
		err := row.Scan(&contended, &r.setting, &r.asynchronous, &r.connected, &r.waited, &r.commits, &r.unaffected)
		if err == nil && contended {
			rows, _ := db.Query(ctx, o.Sources.Adapt(transactionsSQL), schema) // CollectRows returns the error
			all, err = pgx.CollectRows(rows, scanTransaction)
		}
		return err
	})
	if err != nil {
		return Scene{}, fmt.Errorf("look for locks: %w", err)
	}
	o.date(all, time.Now())
	o.dateCommits(r.commits, time.Now())
	scene := r.judge(!o.Sources.Refuses("pg_stat_get_wal_senders"))
	scene.Holds = findHolds(all)
	return scene, nil
}

// Settle looks until each lock for which matters is true has ended or is lasting, but for at most half of the time that
// ctx has left after the first look. It does not follow locks that appear meanwhile, and leaves them out.
// While a standby is absent, it follows the commits in the same way.
func (o *Observer) Settle(ctx context.Context, db pgsql.DB, schema string, matters func(Lock) bool) (Scene, error) {
	scene, err := o.Look(ctx, db, schema)
	patience := 2 * Lasting
	if deadline, set := ctx.Deadline(); set {
		patience = min(patience, time.Until(deadline)/2)
	}
	end := time.Now().Add(patience)
	first := map[string]bool{}
	for _, h := range scene.Holds {
		for _, l := range h.Locks {
			first[l.id] = true
		}
	}
	for _, c := range scene.commits {
		first[c.ID] = true
	}
	undecided := func() bool {
		return scene.Any(func(l Lock) bool { return first[l.id] && !l.IsLasting() && matters(l) }) ||
			slices.ContainsFunc(scene.commits, func(c commit) bool { return first[c.ID] })
	}
	for pause := 20 * time.Millisecond; undecided() && time.Now().Before(end); pause = min(2*pause, 250*time.Millisecond) {
		if !backoff.Sleep(ctx, pause) {
			return scene, ctx.Err()
		}
		scene, err = o.Look(ctx, db, schema)
	}
	for i, h := range scene.Holds {
		scene.Holds[i] = h.Only(func(l Lock) bool { return first[l.id] || l.IsLasting() })
	}
	return scene, err
}

// Undecided reports whether the latest look saw a lock that may turn out to be lasting.
func (o *Observer) Undecided() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, since := range o.seen {
		if time.Since(since) < 2*Lasting {
			return true
		}
	}
	return false
}

// date sets how long each lock has lasted.
func (o *Observer) date(all []transaction, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	seen := map[string]time.Time{}
	for _, t := range all {
		for i, row := range t.locks {
			l := &t.locks[i].Lock
			l.Parent = row.Root
			l.id = fmt.Sprint(t.id, t.PID, row)
			seen[l.id] = cmp.Or(o.seen[l.id], now)
			l.Lasted = t.waited
			if row.Requested == "" {
				l.Lasted = max(l.Lasted, t.still, now.Sub(seen[l.id]))
			}
		}
	}
	o.seen = seen
}

// dateCommits sets how long each commit has been seen.
func (o *Observer) dateCommits(all []commit, now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	seen := map[string]time.Time{}
	for i, c := range all {
		seen[c.ID] = cmp.Or(o.commits[c.ID], now)
		all[i].lasted = now.Sub(seen[c.ID])
	}
	o.commits = seen
}

// transaction is a row of transactionsSQL.
type transaction struct {
	Session
	id                       string
	still                    time.Duration // the time without a statement, in which it cannot have taken a lock
	waited                   time.Duration // for a lock; 0 if it does not wait
	blockers                 []string
	usesStore, writesStreams bool
	awaits                   string // the type of that lock, or "standby"
	locks                    []lockRow
}

type lockRow struct {
	Lock
	Root      string
	Requested string // when the wait for it began; empty once it is granted
}

func scanTransaction(row pgx.CollectableRow) (t transaction, err error) {
	err = row.Scan(&t.id, &t.PID, &t.Prepared, &t.Application, &t.Role, &t.Statement, &t.Idle, &t.Open, &t.still,
		&t.waited, &t.blockers, &t.usesStore, &t.writesStreams, &t.awaits, &t.locks)
	return t, err
}

// findHolds follows each transaction to the ends of its chains of waits. A deadlock has none; the server resolves it.
func findHolds(all []transaction) []Hold {
	waiters := map[string][]*transaction{}
	for i, t := range all {
		for _, id := range t.blockers {
			waiters[id] = append(waiters[id], &all[i])
		}
	}
	var holds []Hold
	for i, root := range all {
		if root.waited > 0 {
			continue
		}
		chain := []*transaction{&all[i]}
		joined := map[string]bool{}
		for n := 0; n < len(chain); n++ {
			for _, w := range waiters[chain[n].id] {
				if !joined[w.id] {
					joined[w.id] = true
					chain = append(chain, w)
				}
			}
		}
		if h := newHold(chain); len(h.Locks)+len(h.Waiters) > 0 {
			holds = append(holds, h)
		}
	}
	slices.SortStableFunc(holds, func(a, b Hold) int { return len(b.Waiters) - len(a.Waiters) })
	return holds
}

// newHold describes a transaction and those that wait for it.
func newHold(chain []*transaction) Hold {
	h := Hold{Holder: chain[0].Session, AwaitsStandby: chain[0].awaits == "standby"}
	for i, t := range chain {
		for _, row := range t.locks {
			h.Locks = append(h.Locks, row.Lock)
			h.owners = append(h.owners, t.Session)
		}
		if i == 0 {
			continue
		}
		h.Waiters = append(h.Waiters, t.Session)
		if t.awaits == "relation" && len(t.locks) == 0 { // its wait dates the holder's locks
			for j := range chain[0].locks {
				h.Locks[j].Lasted = max(h.Locks[j].Lasted, t.waited)
			}
		}
		appends := chain[0].writesStreams && (t.writesStreams || t.awaits == "advisory") // for an idempotency key
		h.BlocksAppends = h.BlocksAppends || appends
		if t.usesStore || appends {
			h.Waited = max(h.Waited, t.waited)
		}
	}
	return h.Only(func(Lock) bool { return true })
}

const (
	hereSQL   = `(SELECT oid FROM pg_database WHERE datname = current_database())`
	strongSQL = `l.locktype = 'relation' AND l.database = ` + hereSQL + `
         AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')`
)

const glanceSQL = `
WITH a AS MATERIALIZED (
  SELECT pid, datid, application_name, state, wait_event_type, wait_event, xact_start, query_start, backend_xid FROM pg_stat_get_activity(NULL) s)
SELECT EXISTS (SELECT FROM pg_locks l WHERE ` + strongSQL + ` OR NOT l.granted AND l.pid IN (SELECT pid FROM a WHERE datid = ` + hereSQL + `)),` + standbysSQL

// statementSQL returns only words of its own list, after any comments and the statements that set up a transaction.
const statementSQL = `replace(substring(upper(a.query) FROM '^(?:\s|--[^\n]*\n|/\*[^*]*\*/|(?:BEGIN|START|SET)\M[^;]*;)*' ||
         '((?:CREATE|ALTER|DROP) (?:UNIQUE INDEX|INDEX|TABLE|TRIGGER|POLICY|VIEW|SEQUENCE|SCHEMA)|REFRESH MATERIALIZED VIEW|' ||
         'LOCK|TRUNCATE|VACUUM|CLUSTER|REINDEX|COPY|SELECT|INSERT|UPDATE|DELETE|MERGE|CALL|DO|COMMIT)\M'), 'UNIQUE ', '')`

// transactionsSQL lists the transactions that wait, are waited for, or block writes to a table, the oldest first. $1 is
// the schema of the store.
//
// A lock on an index counts for its table. pg_blocking_pids returns 0 for a prepared transaction, which is then found by
// the locked object. Vacuum gives up its strong lock as soon as a session waits. Parallel workers share the locks of
// their leader, which alone has a transaction ID.
const transactionsSQL = `
WITH l AS MATERIALIZED (
  SELECT virtualtransaction AS id, coalesce(pid, 0) AS pid, locktype, database, relation, mode, granted, waitstart,
         concat_ws('/', locktype, database, relation, transactionid, classid, objid) AS object FROM pg_locks),
a AS MATERIALIZED (SELECT * FROM pg_stat_activity s WHERE datname = current_database()),
waits AS MATERIALIZED (SELECT l.*, pg_blocking_pids(pid) AS pids FROM l WHERE NOT granted AND pid IN (SELECT pid FROM a)),
edges AS MATERIALIZED (
  SELECT w.id, h.id AS blocker FROM waits w CROSS JOIN unnest(w.pids) b(pid) JOIN (SELECT DISTINCT id, pid FROM l WHERE pid <> 0) h ON h.pid = b.pid
  UNION SELECT w.id, h.id FROM waits w JOIN l h ON h.object = w.object WHERE h.pid = 0 AND 0 = ANY (w.pids)),
strong AS MATERIALIZED (
  SELECT l.id, json_agg(json_build_object('schema', n.nspname, 'table', c.relname, 'root', coalesce(root.relname, c.relname),
         'blocks_reads', l.mode = 'AccessExclusiveLock', 'requested', CASE WHEN NOT l.granted THEN coalesce(l.waitstart, now()) END)) AS locks
    FROM l LEFT JOIN pg_index i ON i.indexrelid = l.relation JOIN pg_class c ON c.oid = coalesce(i.indrelid, l.relation)
    JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_class root ON c.relispartition AND root.oid = pg_partition_root(c.oid)
   WHERE ` + strongSQL + ` AND c.relpersistence <> 't' AND c.relkind <> 't'
     AND l.pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum v) AND l.pid NOT IN (SELECT pid FROM a WHERE leader_pid IS NOT NULL)
   GROUP BY l.id),
t AS (
  SELECT l.id, l.pid, bool_or(c.oid IS NOT NULL) AS uses_store,
         bool_or(c.relname = 'streams' AND l.mode IN ('RowShareLock', 'RowExclusiveLock') AND l.granted) IS TRUE AS writes_streams,
         array_agg(l.object) FILTER (WHERE l.pid = 0 AND l.locktype = 'transactionid') AS xids
    FROM l LEFT JOIN pg_class c ON c.oid = l.relation AND l.database = ` + hereSQL + `
     AND c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text)
   WHERE l.id IN (SELECT id FROM waits UNION SELECT blocker FROM edges UNION SELECT id FROM strong) GROUP BY l.id, l.pid)
SELECT t.id, t.pid, coalesce(p.gid, ''), coalesce(a.application_name, ''), coalesce(a.usename, p.owner, '')::text,
       coalesce(` + statementSQL + `,
                CASE WHEN t.pid IN (SELECT pid FROM pg_stat_progress_create_index i) THEN 'CREATE INDEX' END, ''),
       coalesce(a.state LIKE 'idle%', false), coalesce(clock_timestamp() - coalesce(a.xact_start, p.prepared), '0'),
       coalesce(clock_timestamp() - CASE WHEN a.state LIKE 'idle in%' THEN a.state_change ELSE p.prepared END, '0'),
       CASE WHEN w.id IS NULL THEN '0' ELSE greatest(clock_timestamp() - w.waitstart, '1 ms') END,
       ARRAY(SELECT blocker FROM edges e WHERE e.id = t.id), t.uses_store, t.writes_streams,
       coalesce(w.locktype, CASE a.wait_event WHEN 'SyncRep' THEN 'standby' END, ''), s.locks
  FROM t LEFT JOIN a ON a.pid = t.pid LEFT JOIN waits w ON w.id = t.id LEFT JOIN strong s ON s.id = t.id
  LEFT JOIN pg_prepared_xacts p ON 'transactionid/' || p.transaction::text = ANY (t.xids)
 ORDER BY coalesce(a.xact_start, p.prepared), age(a.backend_xid) DESC NULLS LAST, t.pid`
