package versions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Unerased is a build that an erasure has marked and not yet cleaned.
type Unerased struct {
	Build
	// Waits describes the next step of the cleaning, such as "will be rebuilt". NeedsOperator is true if only an
	// operator can take that step.
	Waits         string
	NeedsOperator bool
	Callback      bool // the definition has OnForget

	failure string
	sources []string
	queued  bool                                       // a rebuild in place has been requested, and has not ended
	tenants bool                                       // the store has tenants
	start   func(context.Context, pgx.Tx, Build) error // begins the next step; nil if the build can only wait
}

// ListUnerased returns the builds that are marked for any of the subjects.
func ListUnerased(ctx context.Context, db pgsql.DB, store string, subjects ...string) ([]Unerased, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT e.consumer, e.version, max(e.error), bool_or(d.on_erasure = 'callback' AND NOT `+control.IsDeletionSQL+`), max(array_remove(d.sources, '`+idleCallback+`')),
       `+tenantsql.HasTenantsSQL+`,
       -- An older schema lacks the column scope.
       EXISTS (SELECT FROM {schema}.projection_checks k
                WHERE k.consumer = e.consumer AND k.version = e.version AND k.ended_at IS NULL AND to_jsonb(k) ->> 'scope' = '`+ErasureScope+`')
  FROM {schema}.projection_erasures e
  JOIN {schema}.projection_versions d ON d.consumer = e.consumer AND d.version = `+registry.NumberSQL("e.version")+`
 WHERE e.subject = ANY ($1::text[]) GROUP BY 1, 2 ORDER BY 1, 2`, store), subjects)
	marked, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (u Unerased, err error) {
		err = row.Scan(&u.Name, &u.Version, &u.failure, &u.Callback, &u.sources, &u.tenants, &u.queued)
		return u, err
	})
	if err != nil || len(marked) == 0 {
		return nil, err
	}
	// This comes before List, because repeatDiscards closes the dead letters and clears the problem together.
	resuming, err := shadowsAtDiscards(ctx, db, store, marked)
	if err != nil {
		return nil, err
	}
	all, err := List(ctx, db, store)
	for i, b := range all {
		if resuming[b.Ref] && registry.NoteOf(b.Problem) == registry.EventFailed {
			all[i].Problem = ""
		}
	}
	for i, u := range marked {
		marked[i].planNextStep(Named(all, u.Name))
	}
	return marked, err
}

func (u *Unerased) planNextStep(builds []Build) {
	b, found := Find(builds, u.Version)
	if !found {
		u.Waits = "is being replaced"
		return
	}
	u.Build = b
	needOperator := func(format string, args ...any) { u.Waits, u.NeedsOperator = fmt.Sprintf(format, args...), true }
	shadow, rebuilding := Find(builds, -b.Number())
	cause := shadow.Blocked()
	if u.tenants { // the cause can quote the data of another tenant
		cause = "it has failed or stopped"
	}
	switching := b.Role == Building && b.Live && b.Automatic() && b.Blocked() == ""
	inactive := b.Role != Active && !b.IsShadow() && !switching
	switch {
	case inactive && (b.IsView() || b.IsWindow()):
		u.Waits, u.start = "is inactive and will be emptied", emptyBuild
	case inactive && !(u.Callback && b.Live && b.State != "paused"):
		needOperator("is inactive: run `%s`, and delete any of its tables that remain", safetext.Command("daybook projection drop %s %d", b.Name, b.Version))
	case b.State == "paused":
		needOperator("is paused: run `%s`", safetext.Command("daybook projection resume %s", b.Name))
	case u.Callback && u.failure != "":
		u.Waits = "retries OnForget, which failed: " + u.failure
	case u.Callback:
		u.Waits = "waits for a worker to call OnForget"
	case !b.hasStorage() || b.IsInline() && !b.IsView():
		needOperator("cannot be rebuilt: deploy it with Projection.OnForget, which may do nothing if it stores no personal values")
		if sources := slices.DeleteFunc(slices.Clone(u.sources), IsPresent); len(sources) > 0 {
			u.Waits = fmt.Sprintf("reads %s and %s", strings.Join(sources, ", "), u.Waits)
		}
	case rebuilding && strings.Contains(shadow.Blocked(), "(SQLSTATE 23505)"):
		needOperator(`cannot finish its rebuild: %s: if erased values collide, tag their field privacy:"personal,unique" and raise Version`, cause)
	case rebuilding && shadow.Blocked() != "":
		needOperator("cannot finish its rebuild: %s: see `%s`", cause, safetext.Command("daybook projection show %s", b.Name))
	case rebuilding || switching || u.queued:
		u.Waits = "is rebuilding"
	default:
		u.Waits, u.start = "will be rebuilt", addShadowWithDiscards
	}
}

// StartErasure rebuilds or empties the builds that are marked for any of the subjects. An active view gets a shadow only if
// inPlace declines it.
func StartErasure(ctx context.Context, pool *pgxpool.Pool, store string, subjects []string, inPlace InPlace) error {
	marked, err := ListUnerased(ctx, pool, store, subjects...)
	for _, u := range marked {
		if u.start == nil {
			continue
		}
		failed := transactOnce(ctx, pool, store, u.Name, func(tx pgx.Tx, _ []Build) error {
			locked, err := ListUnerased(ctx, tx, store, subjects...)
			i := slices.IndexFunc(locked, func(l Unerased) bool { return l.Ref == u.Ref && l.start != nil })
			if err != nil || i < 0 {
				return err
			}
			if requested, err := inPlace(ctx, tx, locked[i].Build); requested || err != nil {
				return err
			}
			return locked[i].start(ctx, tx, locked[i].Build)
		})
		if failed != nil && !pgsql.IsContention(failed) {
			err = errors.Join(err, fmt.Errorf("projection %s: %w", u.Ref, failed))
		}
	}
	return err
}

// emptyBuild deletes the rows of an inactive view or window. The build replays the log if it runs again.
func emptyBuild(ctx context.Context, tx pgx.Tx, b Build) error {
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
	return exec(ctx, tx, b.Ref, unmarkSQL)
}

// unmarkSQL removes the erasure marks of a build whose rows were replaced. If the build also writes outside its own
// tables, the marks of [MarkUnchecked] stay, because the data in those tables was not replaced.
const unmarkSQL = `
DELETE FROM {schema}.projection_erasures m USING {schema}.projection_versions v
 WHERE m.consumer = $1 AND m.version = $2 AND v.consumer = $1 AND v.version = $2
   AND NOT ((v.writes_outside OR v.on_erasure = '` + EraseExceptEffects + `' OR ` + untracedWindowSQL + `)
            AND EXISTS (SELECT FROM {schema}.erasures e WHERE e.subject = m.subject AND e.completed_at IS NOT NULL))`

// inheritMarks replaces the erasure marks of the active version with those of its shadow, whose rows it has received.
func inheritMarks(ctx context.Context, tx pgx.Tx, active Build) error {
	if err := exec(ctx, tx, active.Ref, unmarkSQL); err != nil {
		return err
	}
	return exec(ctx, tx, active.Ref, `
INSERT INTO {schema}.projection_erasures (consumer, version, subject, error)
SELECT consumer, $2::int, subject, error FROM {schema}.projection_erasures WHERE consumer = $1 AND version = -$2::int ON CONFLICT DO NOTHING`)
}

// EraseWith calls erase for up to 100 subjects whose data b still has to remove. Each call commits in one transaction
// with the removal of that subject's erasure mark.
func EraseWith(ctx context.Context, pool *pgxpool.Pool, b Build, erase func(tx pgx.Tx, b Build, subject string) error) error {
	rows, _ := pool.Query(ctx, pgsql.Expand(`
SELECT subject FROM {schema}.projection_erasures e WHERE consumer = $1 AND version = $2 AND NOT `+control.IsDeletionSQL+`
 ORDER BY error <> '', random() LIMIT 100`, b.Store), b.Name, b.Version)
	subjects, err := pgx.CollectRows(rows, pgx.RowTo[string])
	const oneMark = " WHERE consumer = $1 AND version = $2 AND subject = $3"
	for _, subject := range subjects {
		failed := transactOnce(ctx, pool, b.Store, b.Name, func(tx pgx.Tx, builds []Build) error {
			b, found := Find(builds, b.Version)
			if !found || b.State == "paused" {
				return nil
			}
			tag, err := tx.Exec(ctx, pgsql.Expand("DELETE FROM {schema}.projection_erasures"+oneMark, b.Store), b.Name, b.Version, subject)
			if err != nil || tag.RowsAffected() == 0 {
				return err
			}
			if err := awaitAppends(ctx, tx, b); err != nil {
				return err
			}
			if err := registry.Fence(ctx, tx, b.Ref); err != nil { // a running batch may have read the old values, so it must not commit
				return err
			}
			if err := erase(tx, b, subject); err != nil {
				return err
			}
			return noteCallbackTables(ctx, tx, b, subject)
		})
		if failed != nil && !pgsql.IsContention(failed) { // the error may quote personal data, so it is stored but not returned
			err = errors.Join(fmt.Errorf("OnForget of %s failed: see `daybook erasure list`", b.Ref),
				exec(ctx, pool, b.Ref, "UPDATE {schema}.projection_erasures SET error = $4"+oneMark, subject, safetext.Truncate(failed.Error(), 2000)))
		}
	}
	return err
}

// awaitAppends waits for running appends to finish if b is inline and reads other projections. Those appends may have
// read personal data before it was erased, and may be copying it into b.
func awaitAppends(ctx context.Context, tx pgx.Tx, b Build) error {
	var reads bool
	if err := tx.QueryRow(ctx, pgsql.Expand("SELECT "+SourcesSQL+" <> '{}' FROM {schema}.projection_versions v WHERE consumer = $1 AND version = $2", b.Store),
		b.Name, b.Version).Scan(&reads); err != nil || !reads || !b.IsInline() {
		return err
	}
	savepoint, err := tx.Begin(ctx)
	if err != nil {
		return err
	}
	_, err = BlockAppends(ctx, savepoint, b.Store)
	return cmp.Or(err, savepoint.Rollback(ctx)) // the rollback releases the lock, so appends continue
}
