package versions

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/registry"
	"github.com/daybook-go/daybook/internal/safetext"
)

// A row of projection_erasures marks a build that may hold values of a forgotten subject. A build that starts later
// reads only erased values, so a rebuild removes the mark.

// The ways in which a definition takes part in an erasure.
const (
	EraseByRebuild  = "rebuild"
	EraseByCallback = "callback"
)

// DeclareErasure records how a version takes part in erasures. The empty text changes nothing.
func DeclareErasure(ctx context.Context, db pgsql.DB, ref registry.Ref, how string) error {
	if how == "" {
		return nil
	}
	err := Build{Ref: ref}.exec(ctx, db, "UPDATE {schema}.projection_versions SET on_erasure = $3 WHERE consumer = $1 AND version = $2 AND on_erasure <> $3", how)
	if pgsql.Is(err, "42703") { // undefined column
		return fmt.Errorf("projection %s has OnForget or personal fields, which need a newer schema: run `daybook migrate`: %w", ref, err)
	}
	return err
}

// MarkErasure marks the builds that have a callback or read one of the event types in which a subject occurs.
// The messages of a topic may have been cleaned, so for its readers any personal field counts if the subject had a key.
func MarkErasure(ctx context.Context, tx pgx.Tx, store, subject string, types []string) error {
	if err := Adopt(ctx, tx, store); err != nil {
		return err
	}
	all, err := List(ctx, tx, store)
	if err != nil {
		return err
	}
	for _, b := range slices.CompactFunc(all, func(a, b Build) bool { return a.Name == b.Name }) {
		if _, err := Lock(ctx, tx, store, b.Name); err != nil {
			return err
		}
	}
	_, err = tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.projection_erasures (consumer, version, subject)
SELECT v.consumer, v.version, $1 FROM {schema}.projection_versions v JOIN {schema}.consumers c USING (consumer, version)
  JOIN {schema}.projection_versions d ON d.consumer = v.consumer AND d.version = abs(v.version)
 WHERE v.prepared AND (coalesce(v.types, $2) && $2::text[] OR d.on_erasure = 'callback'
    OR d.on_erasure <> '' AND c.source <> '' AND (SELECT k.had_key FROM {schema}.subject_keys k WHERE k.subject = $1))
    ON CONFLICT DO NOTHING`, store), subject, pgsql.NotNull(types))
	return err
}

// Unerased is a marked build.
type Unerased struct {
	Build
	// Waits says what has to happen next. NeedsOperator reports that no worker will do it.
	Waits         string
	NeedsOperator bool
	Callback      bool // the definition has OnForget

	failure string
	start   func(context.Context, pgx.Tx, Build) error // nil if there is nothing to start
}

// ListUnerased returns the builds that are marked for a subject.
func ListUnerased(ctx context.Context, db pgsql.DB, store, subject string) ([]Unerased, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT e.consumer, e.version, e.error, d.on_erasure = 'callback' FROM {schema}.projection_erasures e
  JOIN {schema}.projection_versions d ON d.consumer = e.consumer AND d.version = abs(e.version) WHERE e.subject = $1 ORDER BY 1, 2`, store), subject)
	marked, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (u Unerased, err error) {
		err = row.Scan(&u.Name, &u.Version, &u.failure, &u.Callback)
		return u, err
	})
	if err != nil || len(marked) == 0 {
		return nil, err
	}
	all, err := List(ctx, db, store)
	for i, u := range marked {
		marked[i].plan(Named(all, u.Name))
	}
	return marked, err
}

func (u *Unerased) plan(builds []Build) {
	b, found := Find(builds, u.Version)
	if !found {
		u.Waits = "is being replaced"
		return
	}
	u.Build = b
	ask := func(format string, args ...any) { u.Waits, u.NeedsOperator = fmt.Sprintf(format, args...), true }
	shadow, rebuilding := Find(builds, -b.Number())
	switching := b.Role == Building && b.Live && b.Automatic() && b.Blocked() == ""
	inactive := b.Role != Active && !b.IsShadow() && !switching
	switch {
	case inactive && (b.IsView() || b.IsWindow()):
		u.Waits, u.start = "is inactive and will be emptied", empty
	case inactive && !(u.Callback && b.Live && b.State != "paused"):
		ask("is inactive: run `%s`, and delete any of its tables that remain", safetext.Command("daybook projection drop %s %d", b.Name, b.Version))
	case b.State == "paused":
		ask("is paused: run `%s`", safetext.Command("daybook projection resume %s", b.Name))
	case u.Callback && u.failure != "":
		u.Waits = "retries OnForget, which failed: " + u.failure
	case u.Callback:
		u.Waits = "waits for a worker to call OnForget"
	case !b.hasStorage() || b.IsInline() && !b.IsView():
		ask("cannot be rebuilt: deploy it with Projection.OnForget, which may do nothing if it stores no personal values")
	case rebuilding && shadow.Blocked() != "":
		ask("cannot finish its rebuild: %s: see `%s`", shadow.Blocked(), safetext.Command("daybook projection show %s", b.Name))
	case rebuilding || switching:
		u.Waits = "is rebuilding"
	default:
		u.Waits, u.start = "will be rebuilt", addShadow
	}
}

// StartErasure rebuilds or empties the builds that are marked for a subject. It reports whether none was marked.
func StartErasure(ctx context.Context, pool *pgxpool.Pool, store, subject string) (done bool, err error) {
	marked, err := ListUnerased(ctx, pool, store, subject)
	for _, u := range marked {
		if u.start == nil {
			continue
		}
		failed := transactOnce(ctx, pool, store, u.Name, func(tx pgx.Tx, _ []Build) error {
			locked, err := ListUnerased(ctx, tx, store, subject)
			i := slices.IndexFunc(locked, func(l Unerased) bool { return l.Ref == u.Ref && l.start != nil })
			if err != nil || i < 0 {
				return err
			}
			return locked[i].start(ctx, tx, locked[i].Build)
		})
		if failed != nil && !pgsql.IsContention(failed) {
			err = errors.Join(err, fmt.Errorf("projection %s: %w", u.Ref, failed))
		}
	}
	return err == nil && len(marked) == 0, err
}

// empty deletes the rows of an inactive view or window. It replays the log if it runs again.
func empty(ctx context.Context, tx pgx.Tx, b Build) error {
	schema, tables := b.Home, []string{b.Storage()}
	if b.IsWindow() {
		schema, tables = b.Storage(), append([]string{WindowClock}, b.Tables...)
	}
	for _, table := range tables {
		missing, err := pgsql.MissingTable(ctx, tx, schema, table)
		if err == nil && missing == "" { // the lock waits for writers that have loaded a row
			_, err = tx.Exec(ctx, fmt.Sprintf("LOCK TABLE %[1]s; DELETE FROM %[1]s", pgsql.Quote(schema, table)))
		}
		if err != nil {
			return err
		}
	}
	if err := Restart(ctx, tx, b, b.Types); err != nil {
		return err
	}
	if err := update(ctx, tx, b.Ref, "fields = $3", b.Fields); err != nil {
		return err
	}
	return b.exec(ctx, tx, "DELETE FROM {schema}.projection_erasures WHERE consumer = $1 AND version = $2")
}

// inheritMarks gives the active version the marks of the shadow that replaces its rows.
func inheritMarks(ctx context.Context, tx pgx.Tx, active Build) error {
	var usable bool // not on an older schema, or with grants that were written for one
	err := tx.QueryRow(ctx, "SELECT has_table_privilege(to_regclass($1), 'DELETE') IS TRUE", pgsql.Quote(active.Store, "projection_erasures")).Scan(&usable)
	if err != nil || !usable {
		return err
	}
	if err := active.exec(ctx, tx, "DELETE FROM {schema}.projection_erasures WHERE consumer = $1 AND version = $2"); err != nil {
		return err
	}
	return active.exec(ctx, tx, "UPDATE {schema}.projection_erasures SET version = $2 WHERE consumer = $1 AND version = -$2::int")
}

// exec runs a statement whose first parameters are the name and version of b.
func (b Build) exec(ctx context.Context, db pgsql.DB, sql string, args ...any) error {
	_, err := db.Exec(ctx, pgsql.Expand(sql, b.Store), append([]any{b.Name, b.Version}, args...)...)
	return err
}

// EraseWith calls erase for some of the subjects that b is marked for. Each call commits with the removal of its mark.
func EraseWith(ctx context.Context, pool *pgxpool.Pool, b Build, erase func(tx pgx.Tx, b Build, subject string) error) error {
	rows, _ := pool.Query(ctx, pgsql.Expand(`
SELECT subject FROM {schema}.projection_erasures WHERE consumer = $1 AND version = $2 ORDER BY error <> '', random() LIMIT 100`, b.Store), b.Name, b.Version)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	const mark = " WHERE consumer = $1 AND version = $2 AND subject = $3"
	for _, subject := range subjects {
		failed := transactOnce(ctx, pool, b.Store, b.Name, func(tx pgx.Tx, builds []Build) error {
			b, found := Find(builds, b.Version)
			if !found || b.State == "paused" {
				return nil
			}
			tag, err := tx.Exec(ctx, pgsql.Expand("DELETE FROM {schema}.projection_erasures"+mark, b.Store), b.Name, b.Version, subject)
			if err != nil || tag.RowsAffected() == 0 {
				return err
			}
			if err := registry.Fence(ctx, tx, b.Ref); err != nil { // rejects a batch that has read the old values
				return err
			}
			return erase(tx, b, subject)
		})
		if failed != nil && !pgsql.IsContention(failed) { // the text can quote personal values, so it is not logged
			err = errors.Join(fmt.Errorf("OnForget of %s failed: see `daybook erasure list`", b.Ref),
				b.exec(ctx, pool, "UPDATE {schema}.projection_erasures SET error = $4"+mark, subject, safetext.Truncate(failed.Error(), 2000)))
		}
	}
	return err
}
