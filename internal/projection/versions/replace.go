package versions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// In a development database, a projection is replaced in one transaction, whatever has changed. Its active build is set
// aside, the definition is installed as a first version, and the former build hands on what a switch would.

// asideVersion is above every version that a definition can have. No transaction commits it.
const asideVersion = 1_000_001

// pausedAsGone is the reason of a projection that the code no longer has, and that [Remove] could not drop.
const pausedAsGone = "the program no longer registers it"

// Replaceable reports whether the tables of all builds are known, so that they can be dropped and created again.
func Replaceable(builds ...Build) bool {
	return !slices.ContainsFunc(builds, func(b Build) bool { return !b.hasStorage() })
}

// SetAside frees all versions of a projection. The active build keeps its tables, checkpoints and dead letters under
// another version, and the others are dropped. builds is the result of [Lock]. The caller must call [Build.HandOn] in the
// same transaction, unless found is false.
func SetAside(ctx context.Context, tx pgx.Tx, builds []Build) (aside Build, found bool, err error) {
	if err := refuseForeignObjects(ctx, tx, builds); err != nil {
		return aside, false, err
	}
	for _, b := range builds {
		if b.Role == Active {
			continue
		}
		if err := b.dropWithViews(ctx, tx); err != nil {
			return aside, false, err
		}
	}
	active, found := ActiveOf(builds)
	if !found {
		return aside, false, nil
	}
	aside = active
	aside.Version = asideVersion
	aside.Role = Retired
	if err := active.renameStorage(ctx, tx, aside.Storage()); err != nil {
		return aside, false, err
	}
	if err := registry.Fence(ctx, tx, active.Ref); err != nil {
		return aside, false, err
	}
	if err := insert(ctx, tx, aside); err != nil {
		return aside, false, err
	}
	if err := moveProgress(ctx, tx, active, aside); err != nil {
		return aside, false, err
	}
	return aside, true, Discard(ctx, tx, active)
}

func (b Build) renameStorage(ctx context.Context, tx pgx.Tx, name string) error {
	if b.IsView() {
		_, err := tx.Exec(ctx, "ALTER TABLE IF EXISTS "+pgsql.Quote(b.Home, b.Storage())+" RENAME TO "+pgsql.Quote(name))
		return err
	}
	var exists bool
	err := tx.QueryRow(ctx, "SELECT to_regnamespace($1) IS NOT NULL", pgsql.Quote(b.Storage())).Scan(&exists)
	if err != nil || !exists {
		return err
	}
	if err := b.Unconfine(ctx, tx); err != nil { // no handler runs under the new name
		return err
	}
	_, err = tx.Exec(ctx, "ALTER SCHEMA "+pgsql.Quote(b.Storage())+" RENAME TO "+pgsql.Quote(name))
	return err
}

// moveErasuresSQL keeps what erasures know of a build. The new rows may be copies from a projection that is not clean yet.
const moveErasuresSQL = `
WITH marks AS (UPDATE {schema}.projection_erasures SET version = $2 WHERE consumer = $1 AND version = $3)
UPDATE {schema}.projection_versions v SET sources = array_remove(f.sources, '` + idleCallback + `'), writes_outside = f.writes_outside
  FROM {schema}.projection_versions f
 WHERE v.consumer = $1 AND v.version = $2 AND f.consumer = $1 AND f.version = $3 AND v.tables IS NOT NULL`

func moveProgress(ctx context.Context, tx pgx.Tx, from, to Build) error {
	if err := exec(ctx, tx, to.Ref, moveErasuresSQL, from.Version); err != nil || from.IsInline() || to.IsInline() {
		return err
	}
	if err := registry.CopyProgress(ctx, tx, from.Ref, to.Ref); err != nil {
		return err
	}
	return to.deadLetters().ReplaceWith(ctx, tx, from.deadLetters())
}

// HandOn gives next the checkpoints, dead letters and discards of b, which was set aside, and everything that follows a
// switch. It makes the dead letters due, because the new code may have corrected their cause. It then drops b.
func (b Build) HandOn(ctx context.Context, tx pgx.Tx, next Build) error {
	if err := moveProgress(ctx, tx, b, next); err != nil {
		return err
	}
	if err := next.retryNow(ctx, tx, nil); err != nil {
		return err
	}
	if err := switchMirrors(ctx, tx, b, next); err != nil {
		return err
	}
	if err := next.ddl(ctx, tx, b.Version, "grants", "indexes", "publish"); err != nil {
		return err
	}
	return b.dropWithViews(ctx, tx)
}

// dropWithViews drops a build, and the SQL views that still read its tables.
func (b Build) dropWithViews(ctx context.Context, tx pgx.Tx) error {
	b.Role = Active // the SQL view of a table that a later version lacks stays with a retired build
	if err := b.unpublish(ctx, tx); err != nil {
		return err
	}
	return Discard(ctx, tx, b)
}

// ForeignObjects describes the tables, views and functions in the schema of a handler projection that its Setup has not
// created.
func (b Build) ForeignObjects(ctx context.Context, db pgsql.DB) (objects []string, err error) {
	if len(b.Tables) == 0 {
		return nil, nil
	}
	err = db.QueryRow(ctx, pgsql.Expand(foreignObjectsSQL, b.Store), b.Storage()).Scan(&objects)
	return objects, err
}

// foreignObjectsSQL uses two signs. The tables of Setup are remembered, unless an earlier release ran it. And the triggers
// against TRUNCATE are created right after Setup, so later objects have a higher OID, unless they come from a dump.
const foreignObjectsSQL = `
WITH inside AS (
  SELECT c.tableoid AS class, c.oid, CASE WHEN c.relkind IN ('r', 'p') THEN {schema}.remembered(c.oid, $1, 'declared') IS NOT NULL END AS declared
    FROM pg_class c WHERE c.relnamespace = to_regnamespace(quote_ident($1)) AND c.relkind IN ('r', 'p', 'v', 'm', 'f') AND NOT c.relispartition
  UNION ALL
  SELECT p.tableoid, p.oid, NULL FROM pg_proc p WHERE p.pronamespace = to_regnamespace(quote_ident($1)))
SELECT ARRAY(
  SELECT pg_describe_object(class, oid, 0) FROM inside
   WHERE NOT declared AND EXISTS (SELECT FROM inside WHERE declared)
      OR declared IS NOT TRUE AND oid > (SELECT min(g.oid) FROM pg_trigger g JOIN inside t ON t.oid = g.tgrelid WHERE g.tgname = 'daybook_truncate')
   ORDER BY 1)`

func refuseForeignObjects(ctx context.Context, tx pgx.Tx, builds []Build) error {
	for _, b := range builds {
		objects, err := b.ForeignObjects(ctx, tx)
		if err != nil {
			return err
		}
		if len(objects) > 0 {
			return refuse("it would drop %s, which Setup has not created: move that to another schema, or drop it", strings.Join(objects, ", "))
		}
	}
	return nil
}

// Remove drops all versions of a projection that the code no longer has. If their tables are unknown, or other objects
// depend on them, it pauses them instead and returns the reason.
func Remove(ctx context.Context, pool pgsql.Beginner, store, name string) (kept string, err error) {
	err = Transact(ctx, pool, store, name, func(tx pgx.Tx, builds []Build) error {
		kept = ""
		err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return dropAll(ctx, tx, builds) })
		const dependentObjects, raised = "2BP01", "P0001"
		if !errors.Is(err, ErrRefused) && !pgsql.Is(err, dependentObjects, raised) {
			return err
		}
		kept = err.Error()
		for _, b := range builds {
			if b.IsInline() || b.State == "paused" {
				continue
			}
			if err := registry.SetPaused(ctx, tx, b.Ref, true, pausedAsGone); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return "", fmt.Errorf("drop projection %q: %w", name, err)
	}
	return kept, nil
}

func dropAll(ctx context.Context, tx pgx.Tx, builds []Build) error {
	// Unknown tables stay. A projection that returns must then find its checkpoints, unless it is inline and has none.
	if slices.ContainsFunc(builds, func(b Build) bool { return !b.hasStorage() && !b.IsInline() }) {
		return refuse("it declares no Tables")
	}
	if err := refuseForeignObjects(ctx, tx, builds); err != nil {
		return err
	}
	for _, b := range builds {
		if err := b.refuseMirrored(ctx, tx); err != nil {
			return err
		}
		if err := b.dropWithViews(ctx, tx); err != nil {
			return err
		}
	}
	return nil
}

// Reinstate resumes the builds that [Remove] has paused. builds is the result of [Lock].
func Reinstate(ctx context.Context, tx pgx.Tx, builds []Build) error {
	for _, b := range builds {
		if b.State != "paused" || b.Reason != pausedAsGone {
			continue
		}
		if err := resume(ctx, tx, b); err != nil {
			return err
		}
	}
	return nil
}
