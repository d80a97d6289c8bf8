// Package versions records which version of a projection is active, and switches between versions. It is the only
// writer of the tables projection_versions, projection_pending and projection_erasures.
//
// A build is one consumer with its own tables. Rebuilding version N uses a shadow: a build with the version -N, which
// replaces the rows of N when it has caught up.
//
// Locks are taken in this order: the install lock, the projection's name, appends, segments, consumers and
// projection_versions, dead letters, SQL views, tables. Workers lock their tables before their segment, so
// [Transact] waits only briefly for a lock and then starts again.
package versions

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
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
	Auto      = "auto"      // when it is deployed and has caught up
	Manual    = "manual"    // on request
	Requested = "requested" // when it has caught up
	Rejected  = "rejected"  // only on request, because an operator cancelled it or rolled it back
)

// Stored values of the table consumers.
const (
	KindAsync  = "projection"
	KindInline = "inline"
	// Handlers is the fingerprint of every handler projection.
	Handlers = "handlers"
)

// Build is the stored state of one version or shadow. Migration 010 describes the columns of projection_versions.
type Build struct {
	registry.Ref
	Role, Intent                            string
	Target, Backfilled                      int64
	Home                                    string
	Tables, Claimed, Types, Added           []string
	Fields                                  []string
	Prepared, Adopted, Overwritten, Tracked bool
	KeyRule, Problem                        string
	Throttle                                int
	Rate                                    float64
	Generation                              uuid.UUID
	RetiredAt                               time.Time // the Unix epoch if it was never retired

	Kind, Fingerprint, State, Reason string // from the table consumers
	Segments, Parked                 int
	Floor                            int64    // the lowest checkpoint; Backfilled for an inline build
	Owners                           []string // the owners of unexpired leases, sorted
	Outdated                         bool     // a segment waits for newer code
	Live                             bool     // a process has sent a heartbeat or holds a lease
	Complete                         bool     // Floor has reached Target
	HasPending                       bool     // positions are queued for this inline build
	HasCheck                         bool     // a verification waits for a worker
}

// IsShadow reports whether b rebuilds an existing version.
func (b Build) IsShadow() bool { return b.Version < 0 }

// IsInline reports whether b is applied in the transactions that append events.
func (b Build) IsInline() bool { return b.Kind == KindInline }

// IsView reports whether b is a view, as opposed to a handler projection.
func (b Build) IsView() bool { return b.Fingerprint != Handlers }

// WindowClock names the table that holds a window's watermark, beside its Tables. It is empty before the first event.
const WindowClock = "_clock"

// IsWindow reports whether b belongs to package window. It has a schema like a handler projection, and known columns
// like a view.
func (b Build) IsWindow() bool { return !b.IsView() && len(b.Fields) > 0 }

// Number returns the Version of the definition that b is built from.
func (b Build) Number() int { return max(b.Version, -b.Version) }

// Storage returns the unquoted name of a view's table, or of the schema of a handler projection with Tables.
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

// Poll lists all builds of the deployed projections, of which there must be at least one. The same statement sends a
// heartbeat, which marks the deployed versions and their shadows as live for the length of a lease.
func Poll(ctx context.Context, db pgsql.DB, lease time.Duration, deployed []registry.Ref) ([]Build, error) {
	store, names, numbers := deployed[0].Store, make([]string, len(deployed)), make([]int, len(deployed))
	for i, ref := range deployed {
		names[i], numbers[i] = ref.Name, ref.Version
	}
	rows, _ := db.Query(ctx, pgsql.Expand(heartbeatSQL+listSQL, store), names, numbers, max(lease, minHeartbeat).Seconds())
	builds, err := collect(rows, store)
	if pgsql.Is(err, pgsql.InsufficientPrivilege) { // a role with hand-written grants may still run the active version
		builds, err = List(ctx, db, store, names...)
	}
	for i, b := range builds { // the statement does not see its own heartbeat
		builds[i].Live = b.Live || slices.Contains(deployed, registry.Ref{Store: store, Name: b.Name, Version: b.Number()})
	}
	return builds, err
}

// minHeartbeat spans several polls, which are a second apart.
const minHeartbeat = 3 * time.Second

func collect(rows pgx.Rows, store string) ([]Build, error) {
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (b Build, err error) {
		err = row.Scan(&b.Name, &b.Version, &b.Role, &b.Intent, &b.Target, &b.Backfilled, &b.Home, &b.Tables, &b.Claimed, &b.Types, &b.Added, &b.Fields,
			&b.Prepared, &b.Adopted, &b.Overwritten, &b.Tracked, &b.KeyRule, &b.Problem, &b.Throttle, &b.Rate, &b.Generation, &b.RetiredAt,
			&b.Kind, &b.Fingerprint, &b.State, &b.Reason, &b.Segments, &b.Floor, &b.Owners, &b.Outdated, &b.Live, &b.Parked, &b.HasPending, &b.HasCheck)
		b.Store, b.Complete = store, b.Floor >= b.Target
		return b, err
	})
}

const heartbeatSQL = `
WITH due AS MATERIALIZED (
  SELECT v.consumer, v.version FROM {schema}.projection_versions v
   WHERE (v.consumer, abs(v.version)) IN (SELECT * FROM unnest($1::text[], $2::int[]))
     AND v.seen_until < clock_timestamp() + make_interval(secs => $3::float8 * 2 / 3)
     FOR NO KEY UPDATE SKIP LOCKED),
renewed AS (
  UPDATE {schema}.projection_versions v SET seen_until = clock_timestamp() + make_interval(secs => $3::float8)
    FROM due WHERE v.consumer = due.consumer AND v.version = due.version)`

const listSQL = `
SELECT v.consumer, v.version, v.role, v.intent, v.target, v.backfilled, v.home, v.tables, v.claimed, v.types, v.added, v.fields,
       v.prepared, v.adopted, v.overwritten, v.tracked, v.key_rule, v.problem, v.throttle, v.rate, v.generation::text, coalesce(v.retired_at, 'epoch'),
       c.kind, c.fingerprint, c.state, c.reason, s.n, coalesce(s.floor, v.backfilled), s.owners, s.outdated IS TRUE,
       v.seen_until > clock_timestamp() OR s.owners IS NOT NULL,
       (SELECT count(*) FROM {schema}.parked p WHERE p.consumer = v.consumer AND p.version = v.version),
       c.kind = 'inline' AND (SELECT min(p.position) FROM {schema}.projection_pending p WHERE p.consumer = v.consumer AND p.version = v.version) IS NOT NULL,
       EXISTS (SELECT FROM {schema}.projection_checks k
                WHERE k.consumer = v.consumer AND k.version = v.version AND k.ended_at IS NULL AND k.expires_at < clock_timestamp())
  FROM {schema}.projection_versions v JOIN {schema}.consumers c USING (consumer, version),
       LATERAL (SELECT count(*) AS n, min(g.floor) AS floor, bool_or(g.owner = '` + registry.NeedsNewerCode + `') AS outdated,
                       array_agg(DISTINCT g.owner) FILTER (WHERE g.owner NOT IN ('', 'hold', 'operator') AND g.expires_at > clock_timestamp()) AS owners
                  FROM {schema}.segments g WHERE g.consumer = v.consumer AND g.version = v.version) s
 WHERE v.consumer = ANY ($1::text[]) OR cardinality($1::text[]) = 0
 ORDER BY v.consumer, v.version`
