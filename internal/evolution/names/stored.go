package names

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// storedName is a name that was found in the store.
type storedName struct {
	Name
	state    activity
	shapes   []shape.Entry
	triggers []string
	// undeclared is set if code may use the name without registering it. Examples are a stream category that code
	// appends to without an aggregate, and a topic on which code enqueues messages directly.
	undeclared bool
}

// activity says whether a stored name is in use.
type activity string

const (
	empty   activity = "empty"   // nothing is stored under the name
	idle    activity = "idle"    // the name has data, but no process is using it
	running activity = "running" // a process is using the name, or did so recently
	paused  activity = "paused"  // an operator has paused it, so it needs no finding
	expired activity = "expired" // a job that stopped firing while other jobs kept running
	retired activity = "retired"
)

// inventory holds the names of a store.
type inventory struct {
	names       map[Name]*storedName
	now         time.Time
	keyRotation int64 // the rotation number of the idempotency keys; a key expires after two rotations
	hasKeys     bool  // the store has at least one idempotency key
}

func (v inventory) sorted() []*storedName {
	return slices.SortedFunc(maps.Values(v.names), func(a, b *storedName) int { return strings.Compare(a.key(), b.key()) })
}

// add returns the entry of n, and creates an empty one if necessary.
func (v inventory) add(n Name) *storedName {
	if v.names[n] == nil {
		v.names[n] = &storedName{Name: n, state: empty}
	}
	return v.names[n]
}

// readInventory reads the names in the store. It does not find out which commands are still queued;
// [Checker.markPending] does.
func (c Checker) readInventory(ctx context.Context) (v inventory, err error) {
	v.names = map[Name]*storedName{}
	db, schema := c.Shapes.DB, c.Shapes.Schema
	if err := db.QueryRow(ctx, pgsql.Expand(keysSQL, schema)).Scan(&v.now, &v.keyRotation, &v.hasKeys); err != nil {
		return v, err
	}
	var row storedName
	rows, _ := db.Query(ctx, pgsql.Expand(namesSQL, schema), pgx.QueryExecModeExec, control.Category) // ForEachRow returns the error
	if _, err := pgx.ForEachRow(rows, []any{&row.Kind, &row.Name.Name, &row.state, &row.triggers, &row.undeclared}, func() error {
		*v.add(row.Name) = row
		return nil
	}); err != nil {
		return v, err
	}
	for _, s := range c.Sagas {
		v.add(Name{Saga, s.Name}).state = s.state()
	}
	events, commands, err := c.Shapes.Declared(ctx)
	for category, declared := range events {
		n := v.add(Name{Aggregate, category})
		n.shapes, n.undeclared = declared, false
	}
	for _, e := range commands {
		n := v.add(Name{Command, e.Name})
		n.shapes = append(n.shapes, e)
	}
	return v, err
}

// InstalledSaga is a saga that is installed in the store. A saga with unfinished instances is reported by a separate
// finding.
type InstalledSaga struct {
	Name                string
	Retired, Unfinished bool
}

func (s InstalledSaga) state() activity {
	switch {
	case s.Retired:
		return retired
	case s.Unfinished:
		return paused
	}
	return idle
}

// markPending marks each command type as idle if commands of that type may still run. It reads all queued commands, so
// the check at startup calls it only if a rename is suspected.
func (c Checker) markPending(ctx context.Context, v inventory) error {
	types, err := shapecheck.LiveCommandTypes(ctx, c.Shapes.DB, c.Shapes.Schema)
	for _, name := range types {
		v.add(Name{Command, name}).state = idle
	}
	return err
}

// sampleEvents fills in the event types of a category that has no recorded shapes. It takes them from the first 100
// events of the category's first stream.
func (c Checker) sampleEvents(ctx context.Context, category *storedName) (err error) {
	rows, _ := c.Shapes.DB.Query(ctx, pgsql.Expand(sampleSQL, c.Shapes.Schema), pgx.QueryExecModeExec, category.Name.Name)
	category.shapes, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (e shape.Entry, err error) {
		err = row.Scan(&e.Name, &e.Version, &e.ContentType)
		return e, err
	})
	return err
}

var (
	keysSQL = `SELECT clock_timestamp(), t.turn, EXISTS (SELECT FROM {schema}.outcomes) FROM {schema}.outcome_turn t`

	// namesSQL lists the stored names. A topic counts as undeclared if its last message is not an event, because a route
	// would have published an event. So does a topic whose last message was deleted, which may have been of either kind.
	namesSQL = `
WITH leases AS (
  SELECT g.consumer, bool_or(g.owner <> '' AND g.expires_at > clock_timestamp()) AS held, bool_and(` + registry.Retired.SQL("g.owner") + `) AS retired
    FROM {schema}.segments g GROUP BY g.consumer)
(SELECT 'aggregate', c.name, 'idle', NULL::text[], true FROM ` + eventlog.CategoriesSQL(eventlog.HasEventsSQL) + ` c
  WHERE c.name NOT IN ($1::text, '` + control.TombstoneCategory + `') LIMIT 10000)
UNION ALL
SELECT CASE c.kind WHEN 'inbox' THEN 'inbox' ELSE 'projection' END, c.consumer,
       CASE WHEN bool_or(l.held AND c.state <> 'paused') THEN 'running' WHEN bool_and(l.retired) THEN 'retired'
            WHEN bool_and(c.state = 'paused' OR c.kind = 'inline') THEN 'paused' ELSE 'idle' END,
       CASE c.kind WHEN 'inbox' THEN array_agg(DISTINCT split_part(` + registry.TopicOfSQL("c.source") + `, '` + registry.EpochMark + `', 1))
       ELSE ` + versions.HandledTypesSQL("c.consumer") + ` END,
       false
  FROM {schema}.consumers c LEFT JOIN leases l ON l.consumer = c.consumer
 WHERE ` + registry.KindSQL("c.kind", isNamedByUser) + ` GROUP BY c.kind, c.consumer
UNION ALL
SELECT 'job', j.job,
       CASE WHEN max(j.seen_at) < max(max(j.seen_at)) OVER () - interval '5 minutes' THEN 'expired'
            WHEN max(j.seen_at) > clock_timestamp() - interval '5 minutes' THEN 'running' ELSE 'idle' END,
       ARRAY[(array_agg(j.expression || ' ' || j.zone ORDER BY j.seen_at DESC))[1]], false
  FROM {schema}.schedules j GROUP BY j.job
UNION ALL
SELECT 'topic', t.topic, 'idle', NULL, ` + eventlog.AtSQL("true", "t.position") + ` IS NULL
  FROM (SELECT topic, max(position) AS position FROM {schema}.outbox_tails GROUP BY topic) t
UNION ALL
SELECT 'group', s.group_name,
       CASE WHEN bool_or(l.held AND NOT EXISTS (SELECT FROM {schema}.subscribers n
                                                 WHERE n.consumer = s.consumer AND n.version = s.version AND n.since > s.since))
            THEN 'running' ELSE 'idle' END, NULL, false
  FROM {schema}.subscribers s LEFT JOIN leases l ON l.consumer = s.consumer
 WHERE s.topic <> 'commands' AND NOT ` + registry.IsRepliesSQL("s.consumer") + ` GROUP BY s.group_name`

	sampleSQL = `
SELECT DISTINCT e.type, e.schema_version, e.content_type
  FROM ` + eventlog.OfStreamSQL("e.version, e.type, e.schema_version, e.content_type", eventlog.FirstStreamSQL("$1::text")) + ` e WHERE e.version <= 100`
)

// isNamedByUser reports whether the application names the consumers of kind k. Sagas are listed separately.
func isNamedByUser(k registry.Kind) bool { return k.IsProjection() || k == registry.Inbox }
