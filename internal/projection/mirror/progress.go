package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Query asks what the targets lack. Its zero fields select everything.
type Query struct {
	Store, Mirror string
	// Tenant selects that tenant's rows, and those of global views.
	Tenant string
	// Before selects the changes that were committed before that time, by the database's clock.
	Before time.Time
	// Own, unless it is nil, lists the IDs of the only rows that count while they are troubled; see [Lack.Troubled].
	Own []string
}

// Lack is something that a target lacks. It quotes no key or error.
type Lack struct {
	// Mirror is empty if nothing is lacking.
	Mirror string
	// Troubled is set if the row was rejected, or the mirror's latest call has failed.
	Troubled bool
	// Advancing is set if the mirror has just sent other rows, and this one has not failed.
	Advancing bool

	state    state
	id       string
	copied   int64
	attached bool
}

// String changes as the mirror advances. It is empty if nothing is lacking.
func (l Lack) String() string {
	switch {
	case l.Mirror == "":
		return ""
	case !l.attached:
		return fmt.Sprintf("mirror %q has lost its triggers: call App.Migrate", l.Mirror)
	case l.state == copying:
		return fmt.Sprintf("mirror %q is copying its view (rows so far: %d)", l.Mirror, l.copied)
	case l.Troubled, l.state == failed:
		return fmt.Sprintf("mirror %q has failed to send row %s: see `daybook status`", l.Mirror, l.id)
	}
	return fmt.Sprintf("mirror %q has yet to send row %s", l.Mirror, l.id)
}

const (
	// idSQL is the ID of mark m, as its target has it.
	idSQL = `replace(m.id::text, '-', '')`
	// troubledSQL is [Lack.Troubled] for mark m of mirror h.
	troubledSQL = `(m.state = 'rejected' OR h.failing_since IS NOT NULL)`
)

// Lacking returns one thing that a target lacks. The store must have mirrors; see [InUse].
func (q Query) Lacking(ctx context.Context, db pgsql.DB) (l Lack, err error) {
	tenants := "m.tenant IN ('', $2)"
	if q.Tenant == "" { // in this form, only a mark with a tenant needs the right to read the tenants
		tenants = "$2::text = '' AND (m.tenant = '' OR m.tenant NOT IN (SELECT {schema}.unmirrored_tenants()))"
	}
	before := pgtype.Timestamptz{Time: q.Before, Valid: true}
	if q.Before.IsZero() {
		before.InfinityModifier = pgtype.Infinity
	}
	err = scanByIndex(ctx, db, expand(`
SELECT h.mirror, m.state, `+idSQL+`, h.copied, a.attached, `+troubledSQL+`,
       a.attached AND m.state NOT IN ('failed', 'rejected') AND (h.sent_at > clock_timestamp() - interval '5 seconds') IS TRUE
  FROM {schema}.mirror_marks h, LATERAL `+attachedSQL+` a(attached), LATERAL (
    SELECT h.id, h.state WHERE h.changed_at <= $3 OR NOT a.attached
    UNION ALL
    SELECT m.id, m.state FROM {schema}.mirror_marks m WHERE m.id = ANY ($4::text[]::uuid[]) AND m.mirror = h.mirror AND m.changed_at <= $3
    UNION ALL
    SELECT m.id, m.state FROM {schema}.mirror_marks m
     WHERE m.mirror = h.mirror AND m.state IN ('changed', 'uncopied', 'failed', 'rejected') AND `+tenants+` AND m.changed_at <= $3
       AND ($4::text[] IS NULL OR NOT `+troubledSQL+`)
     LIMIT 1) m
 WHERE h.id = `+ownID+` AND $1 IN ('', h.mirror) LIMIT 1`, q.Store), []any{q.Mirror, q.Tenant, before, q.Own},
		&l.Mirror, &l.state, &l.id, &l.copied, &l.attached, &l.Troubled, &l.Advancing)
	if errors.Is(err, pgx.ErrNoRows) {
		return Lack{}, nil
	}
	return l, err
}

// IDs returns the IDs of the keys that a query selects, with the columns of their table's primary key.
func IDs(ctx context.Context, pool *pgxpool.Pool, store, keysSQL string, args []any) (ids []string, err error) {
	b := &pgx.Batch{}
	b.Queue("SELECT " + utcSQL)
	b.Queue(expand("SELECT array_agg({schema}.mirror_id(to_jsonb(k.*))::text) FROM ("+keysSQL+") k", store), args...).
		QueryRow(func(row pgx.Row) error { return row.Scan(&ids) })
	err = pool.SendBatch(ctx, b).Close()
	return ids, err
}

// ActiveVersion returns the version of its view that the mirror sends, and the time for [Query.Before].
func (r Ref) ActiveVersion(ctx context.Context, db pgsql.DB) (version int, now time.Time, err error) {
	var standby bool
	err = scanByIndex(ctx, db, r.sql(`
SELECT v.version, clock_timestamp(), pg_is_in_recovery() FROM {schema}.mirror_marks JOIN {schema}.projection_versions v USING (consumer)
 WHERE `+ownRowSQL+` AND v.role = 'active'`), []any{r.Name}, &version, &now, &standby)
	if errors.Is(err, pgx.ErrNoRows) {
		err = ErrNotInstalled
	} else if standby { // it has another clock
		err = errors.New("the pool leads to a standby: pass the pool of the primary")
	}
	return version, now, err
}

// Hold keeps all senders of a store from reading their next batch until tx ends.
func Hold(ctx context.Context, tx pgx.Tx, store string) error {
	_, err := tx.Exec(ctx, expand("SELECT FROM {schema}.mirror_marks WHERE id = "+ownID+" ORDER BY mirror FOR SHARE", store))
	return err
}

// MaxCounted is the highest count of a [Status].
const MaxCounted = 100_000

// Status is the progress of a mirror. It leaves out the tenants that are arriving or have left.
type Status struct {
	Name string `json:"name"`
	View string `json:"view"`
	// Version is the view's active version.
	Version int `json:"version"`
	// Waiting counts the marks, and Age is that of the oldest unsent change among them.
	Waiting int64         `json:"waiting"`
	Age     time.Duration `json:"age_ns"`
	// Failed counts the marks whose row has failed alone. FailedID is one of them, and FailedAge its age.
	Failed    int64         `json:"failed"`
	FailedID  string        `json:"failed_id,omitempty"`
	FailedAge time.Duration `json:"-"`
	// FailedKey is the key of that row, as JSON. It may be personal.
	FailedKey string `json:"-"`
	// Rejected is set if the target has taken other rows between that row's attempts.
	Rejected bool `json:"-"`
	// CopyAge is zero unless a copy is running. Copied counts its rows so far.
	CopyAge time.Duration `json:"copy_age_ns,omitempty"`
	Copied  int64         `json:"copied,omitempty"`
	// FailingFor is how long every call has failed.
	FailingFor time.Duration `json:"failing_ns,omitempty"`
	// CallAge is how long the running call has taken, or zero.
	CallAge time.Duration `json:"call_age_ns,omitempty"`
	// Revision is that of the latest call.
	Revision int64 `json:"revision"`
	Attached bool  `json:"-"`
}

// List returns the progress of all mirrors, by name.
func List(ctx context.Context, db pgsql.DB, store string) ([]Status, error) {
	if used, err := InUse(ctx, db, store); !used {
		return nil, err
	}
	age := func(since string) string {
		return "(extract(epoch FROM greatest(clock_timestamp() - " + since + ", '0')) * 1e9)::bigint"
	}
	const marks = `SELECT * FROM {schema}.mirror_marks m WHERE m.mirror = h.mirror AND m.state <> 'mirror' AND m.tenant NOT IN ` + unmirroredSQL
	rows, _ := db.Query(ctx, expand(`
SELECT h.mirror, h.consumer, coalesce((SELECT v.version FROM {schema}.projection_versions v WHERE v.consumer = h.consumer AND v.role = 'active'), 0),
       w.n, `+age("w.oldest")+`, coalesce(m.n, 0), coalesce(`+idSQL+`, ''), `+age("m.changed_at")+`, coalesce(m.key::text, ''), (m.state = 'rejected') IS TRUE,
       `+age("h.changed_at")+`, h.copied, `+age("h.failing_since")+`,
       `+age("CASE WHEN h.leased_until > clock_timestamp() THEN to_timestamp(h.revision / 1e6) END")+`, h.revision, `+attachedSQL+`
  FROM {schema}.mirror_marks h
 CROSS JOIN LATERAL (SELECT count(*) AS n, min(changed_at) AS oldest FROM (`+marks+` ORDER BY state, tenant, queued_at LIMIT $1) m) w
  LEFT JOIN LATERAL (SELECT id, key, state, changed_at, count(*) OVER () AS n FROM (`+marks+` AND state IN ('failed', 'rejected') LIMIT $1) m
                      ORDER BY state = 'failed', changed_at LIMIT 1) m ON true
 WHERE h.id = `+ownID+` ORDER BY h.mirror`, store), MaxCounted)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Status])
}
