package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/standby"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// resolution holds the program's own version of a projection and the version that serves its reads.
type resolution struct {
	own, serving versions.Build
	rebuilding   *RebuildingError // set if no version is readable
}

// resolve chooses the version to read with [versions.Serving]. t holds the program's own columns, and is nil for
// handlers. If shape is given, another version can serve the read only if it has that shape.
func resolve(ctx context.Context, db Querier, ref consumer.Ref, t *mapping.Table, shape ...string) (resolution, error) {
	rows, err := db.Query(ctx, pgsql.Expand(versions.ServingSQL, ref.Store), ref.Name, ref.Version)
	if err != nil {
		return resolution{}, err
	}
	builds, err := versions.CollectServing(rows)
	if err != nil {
		return resolution{}, err
	}
	own, installed := versions.Find(builds, ref.Version)
	active, _ := versions.ActiveOf(builds)
	if !installed {
		own = versions.Build{Role: versions.Retired, State: "paused", Fingerprint: versions.Handlers}
		own.Version = ref.Version
	}
	if t != nil {
		tenants := own.WithTenants() || active.WithTenants()
		if own.Fingerprint, own.Fields = t.Fingerprint, t.Fields(); tenants {
			own.Fingerprint = t.Mark() + t.Fingerprint
		}
	}
	serving, ok := versions.Serving([]versions.Build{own, active}, ref.Version)
	if shape != nil && serving.Version != own.Version && !(slices.Equal(serving.Fields, shape) && versions.Compatible(own, serving)) {
		serving, ok = own, own.Role == versions.Retired && own.Complete && own.Live && own.State == "running"
	}
	if !installed && (!ok || active.Version < ref.Version) { // let the read fail on the missing table, which yields a NotInstalledError
		serving, ok = own, true
	}
	if ok {
		return resolution{own: own, serving: serving}, nil
	}
	e := &RebuildingError{Projection: ref.Name, Version: ref.Version, Active: active.Version}
	switch returning := own.Live && own.State == "running" && !own.Complete; {
	case own.Stalled() && own.Live:
		e.Reason = "it cannot fold its next event, as `daybook status` explains"
	case own.Role == versions.Retired && active.Complete && !returning:
		e.Reason = reasonRetired
	case own.State != "running":
		e.Reason = "it is " + own.State
	case !own.Live && !own.IsInline():
		e.Reason = "no process runs it"
	case !own.Complete:
		e.Reason = fmt.Sprintf("it is at position %d of %d", own.Checkpoint, own.Target)
	case own.Intent == versions.Manual || own.Intent == versions.Rejected:
		e.Reason = "it waits for `daybook projection switch`"
	default:
		e.Reason = "it is not active"
	}
	return resolution{own, own, e}, nil
}

// reader holds the state of one read of a view.
type reader struct {
	db    Querier
	ref   consumer.Ref
	own   *mapping.Table
	scope mapping.Scope
	row   wantedRow
	// onlyForRow is set if the latest wait has ignored a blocked key, which other rows may depend on.
	onlyForRow bool
	// from is the table to read, or nil until it is chosen. If that table belongs to the active version instead of the
	// reader's own, fallback is the active version's number.
	from     *mapping.Table
	fallback int
	lenient  bool
	// unchanged is the [versions.SameGenerationSQL] of the chosen version, or empty if that version is active.
	unchanged string
	// active is true if the store has reported the chosen version as active.
	active bool
	// server identifies the server that has confirmed the token, if a query was needed for that.
	server   string
	release  func()
	failures int // attempts that ended with a recovery conflict or a failed condition
}

// maxReadFailures is the number of times that a read is repeated after an error.
const maxReadFailures = 5

func (r *reader) use(b versions.Build) {
	if r.from = r.own; b.Version != r.ref.Version {
		r.from, r.fallback = r.own.At(b.Home, mapping.TableName(r.ref.Name, b.Version)), b.Version
	}
	if r.active = b.Role == versions.Active; !r.active && b.Generation != uuid.Nil {
		r.unchanged = versions.SameGenerationSQL(r.ref.Store, b)
	}
}

// run waits for the token of opts and calls read, which must query r.db and report whether a query with [reader.guard]
// has returned rows. Until it has, run starts again if an erasure has emptied the chosen version, if the query has
// reached another server than the wait, or after a recovery conflict.
func (r *reader) run(ctx context.Context, view Named, opts []ReadOption, read func() (confirmed bool, _ error)) error {
	for next := *r; ; *r = next {
		if err := r.wait(ctx, view, opts); err != nil {
			return err
		}
		switch confirmed, err := r.attempt(ctx, read); {
		case !confirmed && next.failures < maxReadFailures && standby.MayRepeat(next.db, err):
			next.failures++
		case err != nil:
			return r.wrapError(err)
		case confirmed || r.unchanged == "":
			return nil
		}
	}
}

func (r *reader) attempt(ctx context.Context, read func() (bool, error)) (confirmed bool, err error) {
	if r.release != nil {
		defer r.release()
	}
	if confirmed, err = read(); err == nil && !confirmed && r.unchanged != "" {
		err = query(ctx, r.db, func(rows pgx.Rows) error { confirmed = rows.Next(); return nil }, r.unchanged+" AND "+r.condition())
	}
	return confirmed, err
}

// guard returns the end of a FROM clause that applies [reader.condition], and removes all rows if the chosen version
// was inactive and has been emptied.
func (r *reader) guard() string {
	guard := ", (SELECT WHERE " + r.condition() + ") AS checked"
	if r.unchanged != "" {
		guard += ", (" + r.unchanged + ") AS unchanged"
	}
	return guard
}

// condition returns an SQL condition that fails its statement on another server than the wait's, or if the chosen
// version was active and is now neither active nor complete.
func (r *reader) condition() string {
	condition := "true"
	if r.server != "" {
		condition = standby.SameServer(r.server)
	}
	if r.active {
		condition += " AND NOT " + versions.EmptiedSQL(r.ref.Store, r.ref.Name, cmp.Or(r.fallback, r.ref.Version))
	}
	return standby.Require(condition)
}

// inaccessible holds the names of the view tables for which a lookup has failed on a missing table or privilege. Later
// reads of those tables check their privileges first, so that PostgreSQL logs the error only once.
var inaccessible sync.Map

// earlyRead reads the reader's own table, and checks in the same round trip that its version is ready. done is true if
// the result of the read is valid.
type earlyRead func() (done bool, err error)

// locate tries early, which may be nil. Unless that is done, it chooses the table to read and sets r.from.
func (r *reader) locate(ctx context.Context, early earlyRead) (done bool, err error) {
	if r.from != nil {
		return false, nil
	}
	// Try the lookup without checking privileges only on a pool. Any other Querier may be in a transaction, which a
	// failed lookup would abort.
	_, pooled := r.db.(*pgxpool.Pool)
	if _, failed := inaccessible.Load(r.own.Quoted); pooled && !failed {
		if done, err = r.lookup(ctx, early); done || !pgsql.IsMissing(err) && !pgsql.Is(err, pgsql.InsufficientPrivilege) {
			return done, err
		}
		inaccessible.Store(r.own.Quoted, true)
	}
	var canReadStore, canReadTable, canReadView bool
	var published int
	err = query(ctx, r.db, scanInto(&canReadStore, &canReadTable, &canReadView, &published),
		accessSQL, r.ref.Store, r.own.Quoted, pgsql.Quote(r.own.Schema, r.ref.Name))
	switch r.scope.Denied = !canReadStore; {
	case err != nil:
		return false, err
	case canReadStore && canReadTable:
		inaccessible.Delete(r.own.Quoted)
		return r.lookup(ctx, early)
	case canReadStore:
		return r.lookup(ctx, nil)
	case canReadTable && published > 0 && published < r.ref.Version:
		return false, &RebuildingError{r.ref.Name, r.ref.Version, published, "it is not active, and this role may not read the store's projection_versions"}
	case published == r.ref.Version && canReadView && !r.lenient: // the SQL view refuses to show an incomplete version
		r.from = r.own.At(r.own.Schema, r.ref.Name)
	default:
		r.from = r.own
	}
	return false, nil
}

// lookup is locate for a role that may read the store's tables.
func (r *reader) lookup(ctx context.Context, early earlyRead) (done bool, err error) {
	if early == nil {
		early = r.betweenChecks(ctx, nil)
	}
	if done, err = early(); done || err != nil || r.from != nil {
		return done, err
	}
	return false, r.choose(resolve(ctx, r.db, r.ref, r.own))
}

// betweenChecks returns an [earlyRead] of the statements that queue adds, if it is not nil. It sets r.from if the
// reader's own version is ready.
func (r *reader) betweenChecks(ctx context.Context, queue func(*pgx.Batch)) earlyRead {
	return func() (done bool, err error) {
		send, ok := r.db.(batcher)
		if !ok {
			return false, nil
		}
		var ready bool
		stillReady, b, sql := true, &pgx.Batch{}, pgsql.Expand(readySQL, r.ref.Store)
		check := func(result *bool) {
			b.Queue(sql, r.ref.Name, r.ref.Version).QueryRow(func(row pgx.Row) error { return row.Scan(result) })
		}
		// Each statement has its own snapshot. The first check excludes a build that finishes after the read, and the
		// second a switch and an erasure that empty the table before it.
		check(&ready)
		if queue != nil {
			queue(b)
			check(&stillReady)
		}
		if err := send.SendBatch(ctx, b).Close(); err != nil || !ready || !stillReady {
			return false, err
		}
		r.from, r.active = r.own, true
		return queue != nil, nil
	}
}

// choose sets r.from according to the result of resolve.
func (r *reader) choose(found resolution, err error) error {
	if err != nil {
		return err
	}
	if found.rebuilding != nil && (!r.lenient || found.own.Role != versions.Active) {
		return found.rebuilding
	}
	r.use(found.serving)
	return nil
}

// explainDecodeError turns a decoding error into a [*RebuildingError] if the row came from another version. Equal
// column types do not guarantee that such a row fits the reader's Go types.
func (r *reader) explainDecodeError(err error) error {
	if err == nil || r.fallback == 0 {
		return err
	}
	return &RebuildingError{r.ref.Name, r.ref.Version, r.fallback, "a row of the active version does not fit its types"}
}

// codeIncomplete is the SQLSTATE that the SQL view of a version raises until the version has caught up.
const codeIncomplete = "DB008"

// wrapError converts the error of a read to the error that the caller receives.
func (r *reader) wrapError(err error) error {
	if rebuilding, ok := errors.AsType[*RebuildingError](err); ok {
		return rebuilding
	}
	switch err = r.scope.Explain(err); {
	case pgsql.Is(err, codeIncomplete):
		return &RebuildingError{r.ref.Name, r.ref.Version, r.ref.Version, "it has not caught up"}
	case pgsql.IsMissing(err):
		return &NotInstalledError{r.ref.Name, r.ref.Version, "its table does not exist"}
	case pgsql.Is(err, pgsql.UndefinedColumn):
		err = fmt.Errorf("%w: if the view's fields or Search have changed, raise its Version and migrate", err)
	}
	return fmt.Errorf("projection: read %q version %d: %w", r.ref.Name, r.ref.Version, explainAccess(standby.MarkOutage(pgsql.MarkOutage(err)), r.ref.Store))
}

// readySQL is a cheap check for the usual case, in which the version is active and complete.
const readySQL = `
SELECT EXISTS (SELECT FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2 AND role = 'active'
                  AND (target <= backfilled OR target <= (SELECT min(floor) FROM {schema}.segments WHERE consumer = $1 AND version = $2)))`

// accessSQL reports whether the role may read the versions in store $1, table $2 and SQL view $3, and which version
// that view shows. A role that only reads views needs no privileges in the store.
const accessSQL = `
SELECT CASE WHEN has_schema_privilege(to_regnamespace(quote_ident($1)), 'USAGE') THEN
         (SELECT bool_and(has_table_privilege(to_regclass(quote_ident($1) || '.' || t), 'SELECT') IS TRUE)
            FROM unnest('{consumers,segments,projection_versions,projection_pending}'::text[]) t) ELSE false END,
       has_table_privilege(to_regclass($2), 'SELECT') IS TRUE, has_table_privilege(to_regclass($3), 'SELECT') IS TRUE,
       (SELECT coalesce(max(substring(c.relname FROM '_v([0-9]{1,7})$')::int), 0)
          FROM pg_rewrite w JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = w.oid AND d.refclassid = 'pg_class'::regclass
          JOIN pg_class c ON c.oid = d.refobjid
         WHERE w.ev_class = to_regclass($3))`
