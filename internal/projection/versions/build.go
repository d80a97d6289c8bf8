// Package versions records which version of a projection is active, and switches between versions. It is the only
// writer of the tables projection_versions, projection_pending and projection_erasures.
//
// The package uses these terms:
//
//   - A view is a projection.View. A handler projection is a projection.Projection, which runs the user's SQL.
//   - A build is one version of a projection, with its own tables and checkpoints.
//   - A shadow is the build in which version N is rebuilt. It has the version -N, and replaces the rows of N when
//     it has caught up.
//   - A build's target is the log position that it must reach before it is complete and can be read.
//   - A version is deployed, or live, while a running process has its definition.
//   - An inactive handler build defers an event at which the active version is blocked: it blocks the same partition
//     key without calling the handlers.
//   - To fence a build is to invalidate its workers' leases, so that their running batches cannot commit.
//
// Locks are taken in this order: the install lock, the projection's name, appends, segments, consumers and
// projection_versions, dead letters, SQL views, tables. Workers lock their tables before their segment, so [Transact]
// waits only briefly for a lock and then starts again.
package versions

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The roles of a build. Readers use the one active build of a projection.
const (
	Building = "building"
	Active   = "active"
	Retired  = "retired"
)

// The intents of a build, which decide when it becomes active.
const (
	Auto      = "auto"      // as soon as it is deployed and has caught up
	Manual    = "manual"    // only when an operator requests the switch
	Requested = "requested" // an operator has requested the switch, which happens once the build has caught up
	Rejected  = "rejected"  // like Manual, because an operator has cancelled the build or rolled it back
)

// Handlers is the fingerprint of every handler projection.
const Handlers = "handlers"

// Build is the stored state of one version or shadow. Most fields are columns of the table projection_versions.
type Build struct {
	registry.Ref
	Role, Intent string
	Target       int64     // the position from which the build is complete; -1 if release 0.7 built it only up to a token
	Backfilled   int64     // the position up to which an inline view has folded past events
	Home         string    // the PostgreSQL schema of the SQL views that readers use
	Tables       []string  // Projection.Tables
	Claimed      []string  // the tables that a handler projection without Tables may write; nil allows all
	Types        []string  // the event types that the build handles
	Added        []string  // the part of Types that some deployed code may lack
	Fields       []string  // the JSON fields of a view's jsonb columns
	Prepared     bool      // the build's tables exist
	Adopted      bool      // an earlier Daybook release installed the version
	Overwritten  bool      // another version has taken over the build's tables
	UsesQueue    bool      // new events are queued for this inline view; the column is named tracked
	KeyRule      string    // how the row keys are derived from events; see KeyRules
	Problem      string    // why the build cannot become active, or ""
	Throttle     int       // the limit in events per second while the build is inactive; 0 for none
	Rate         float64   // the measured progress, in log positions per second
	Generation   uuid.UUID // changing it restarts the build's workers
	RetiredAt    time.Time // the Unix epoch if it was never retired

	CompatibleWith int // projection.View.CompatibleWith

	Kind                       registry.Kind
	Fingerprint, State, Reason string // with Kind, read from the table consumers
	Segments, Parked           int
	Checkpoint                 int64    // the lowest checkpoint of its segments; equals Backfilled for an inline build
	Owners                     []string // the processes that hold a lease on a segment, sorted
	Outdated                   bool     // a segment or an inline view has stopped at an event that only newer code can read
	Live                       bool     // a process has sent a heartbeat or holds a lease
	Complete                   bool     // Checkpoint has reached Target
	HasPending                 bool     // this inline view has queued events to fold
	FirstPending               int64    // the position of the oldest queued event, or 0
	HasCheck                   bool     // a verification, a repair or a rebuild with a scope has not been claimed by a worker
	HasVerification            bool     // one of those is a verification
}

// IsInline reports whether b is applied in the transactions that append events.
func (b Build) IsInline() bool { return b.Kind == registry.Inline }

// IsView reports whether b is a view, as opposed to a handler projection.
func (b Build) IsView() bool { return b.Fingerprint != Handlers }

// WindowClock is the name of the table in which a window projection stores its watermark. The table is not listed in
// Build.Tables, and is empty until the first event.
const WindowClock = "_clock"

// IsWindow reports whether b is a projection of package window. Such a build has its own PostgreSQL schema, as a
// handler projection does, but also lists its columns in Fields.
func (b Build) IsWindow() bool { return !b.IsView() && len(b.Fields) > 0 }

// Storage returns the unquoted name under which b stores its rows, such as "balances_v2". For a view it names a table.
// For a handler projection with Tables it names a schema.
func (b Build) Storage() string {
	if b.IsShadow() {
		return fmt.Sprintf("%s_v%d$next", b.Name, b.Number())
	}
	return fmt.Sprintf("%s_v%d", b.Name, b.Version)
}

// Find returns the build with the given version. builds must belong to one projection.
func Find(builds []Build, version int) (Build, bool) {
	return findBuild(builds, func(b Build) bool { return b.Version == version })
}

// ActiveOf returns the active build. builds must belong to one projection.
func ActiveOf(builds []Build) (Build, bool) {
	return findBuild(builds, func(b Build) bool { return b.Role == Active })
}

// Named returns the builds of one projection.
func Named(builds []Build, name string) (named []Build) {
	for _, b := range builds {
		if b.Name == name {
			named = append(named, b)
		}
	}
	return named
}

func findBuild(builds []Build, match func(Build) bool) (Build, bool) {
	if i := slices.IndexFunc(builds, match); i >= 0 {
		return builds[i], true
	}
	return Build{}, false
}

// List returns the builds of the named projections, ordered by name and version. Without names, it returns all builds.
func List(ctx context.Context, db pgsql.DB, store string, names ...string) ([]Build, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(listSQL, store), pgsql.NotNull(names))
	return collect(rows, store)
}

// QueueList adds the query of [List] to a batch. The result is stored in builds when the batch has run.
func QueueList(b *pgx.Batch, builds *[]Build, store string, names ...string) {
	b.Queue(pgsql.Expand(listSQL, store), pgsql.NotNull(names)).Query(func(rows pgx.Rows) (err error) {
		*builds, err = collect(rows, store)
		return err
	})
}

// Poll returns all builds of the projections in deployed, which must not be empty. The same statement sends a
// heartbeat, which marks the deployed versions and their shadows as live for the length of a lease.
func Poll(ctx context.Context, db pgsql.DB, lease time.Duration, deployed []registry.Ref) ([]Build, error) {
	store, names, numbers := deployed[0].Store, make([]string, len(deployed)), make([]int, len(deployed))
	for i, ref := range deployed {
		names[i], numbers[i] = ref.Name, ref.Version
	}
	rows, _ := pgsql.ReadCommitted(db).Query(ctx, pgsql.Expand(heartbeatSQL+listSQL, store), names, numbers, max(lease, minHeartbeat).Seconds())
	builds, err := collect(rows, store)
	for i, b := range builds { // the statement does not see its own heartbeat
		builds[i].Live = b.Live || slices.Contains(deployed, registry.Ref{Store: store, Name: b.Name, Version: b.Number()})
	}
	return builds, err
}

// minHeartbeat is the shortest time for which a heartbeat is valid. It covers several polls, which are a second apart.
const minHeartbeat = 3 * time.Second

func collect(rows pgx.Rows, store string) ([]Build, error) {
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (b Build, err error) {
		err = row.Scan(&b.Name, &b.Version, &b.Role, &b.Intent, &b.Target, &b.Backfilled, &b.Home, &b.Tables, &b.Claimed, &b.Types, &b.Added, &b.Fields,
			&b.Prepared, &b.Adopted, &b.Overwritten, &b.UsesQueue, &b.KeyRule, &b.Problem, &b.Throttle, &b.Rate, &b.Generation, &b.RetiredAt,
			&b.Kind, &b.Fingerprint, &b.State, &b.Reason, &b.Segments, &b.Checkpoint, &b.Owners, &b.Outdated, &b.Live, &b.Parked, &b.FirstPending, &b.HasCheck, &b.HasVerification,
			&b.CompatibleWith)
		b.Store, b.Complete, b.HasPending = store, b.Checkpoint >= b.Target, b.FirstPending > 0
		b.Outdated = b.Outdated || b.Problem == outdatedProblem && (b.HasPending || !b.Complete)
		return b, err
	})
}

var heartbeatSQL = `
WITH due AS MATERIALIZED (
  SELECT v.consumer, v.version FROM {schema}.projection_versions v
   WHERE (v.consumer, ` + registry.NumberSQL("v.version") + `) IN (SELECT * FROM unnest($1::text[], $2::int[]))
     AND v.seen_until < clock_timestamp() + make_interval(secs => $3::float8 * 2 / 3)
     FOR NO KEY UPDATE SKIP LOCKED),
renewed AS (
  UPDATE {schema}.projection_versions v SET seen_until = clock_timestamp() + make_interval(secs => $3::float8)
    FROM due WHERE v.consumer = due.consumer AND v.version = due.version)`

var listSQL = `
SELECT v.consumer, v.version, v.role, v.intent, v.target, v.backfilled, v.home, v.tables, v.claimed, v.types, v.added, v.fields,
       v.prepared, v.adopted, v.overwritten, v.tracked, coalesce(whole ->> 'partition_rule', ''), v.problem, v.throttle, v.rate, v.generation::text, coalesce(v.retired_at, 'epoch'),
       c.kind, c.fingerprint, c.state, c.reason, s.n, coalesce(s.floor, v.backfilled), s.owners, s.outdated IS TRUE,
       v.seen_until > clock_timestamp() OR s.owners IS NOT NULL,
       (SELECT count(*) FROM {schema}.parked p WHERE p.consumer = v.consumer AND p.version = v.version),
       CASE WHEN c.kind = 'inline' THEN (SELECT coalesce(min(p.position), 0) FROM {schema}.projection_pending p WHERE p.consumer = v.consumer AND p.version = v.version) ELSE 0 END,
       u.n > 0, u.verifies IS TRUE, coalesce((whole ->> 'compatible_with')::int, 0)
  FROM {schema}.projection_versions v JOIN {schema}.consumers c USING (consumer, version),
       to_jsonb(v) whole, -- Migrate also reads the schema that it is about to upgrade
       LATERAL (SELECT count(*) AS n, min(g.floor) AS floor, bool_or(g.owner = '` + registry.NeedsNewerCode + `') AS outdated,
                       array_agg(DISTINCT g.owner) FILTER (WHERE ` + registry.HasWorkerSQL("g") + `) AS owners
                  FROM {schema}.segments g WHERE g.consumer = v.consumer AND g.version = v.version) s,
       -- An older schema lacks the column scope.
       LATERAL (SELECT count(*) AS n, bool_or(k.repair_key IS NULL AND coalesce(to_jsonb(k) ->> 'scope', '') = '') AS verifies
                  FROM {schema}.projection_checks k
                 WHERE k.consumer = v.consumer AND k.version = v.version AND k.ended_at IS NULL AND k.expires_at < clock_timestamp()) u
 WHERE v.consumer = ANY ($1::text[]) OR cardinality($1::text[]) = 0
 ORDER BY v.consumer, v.version`
