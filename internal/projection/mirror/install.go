package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Views returns the view of each mirror, by the mirror's name.
func Views(ctx context.Context, db pgsql.DB, store string) (map[string]string, error) {
	views := map[string]string{}
	var name, view string
	rows, _ := db.Query(ctx, expand("SELECT mirror, consumer FROM {schema}.mirror_marks WHERE id = "+ownID, store))
	_, err := pgx.ForEachRow(rows, []any{&name, &view}, func() error {
		views[name] = view
		return nil
	})
	return views, err
}

// Of returns the mirrors of a view, by name.
func Of(ctx context.Context, db pgsql.DB, store, view string) (mirrors []Ref, _ error) {
	views, err := Views(ctx, db, store)
	for _, name := range slices.Sorted(maps.Keys(views)) {
		if views[name] == view {
			mirrors = append(mirrors, Ref{store, name})
		}
	}
	return mirrors, err
}

// attachedSQL is true if the active table of mirror h has all its triggers. It needs no privilege on the table's schema.
const attachedSQL = `(SELECT count(*) = 3 FROM {schema}.projection_versions v
   JOIN pg_namespace n ON n.nspname = v.home::name
   JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = (v.consumer || '_v' || v.version)::name
   JOIN pg_trigger g ON g.tgrelid = c.oid AND g.tgenabled IN ('O', 'A') AND left(g.tgname, -7) = 'daybook_' || h.mirror
  WHERE v.consumer = h.consumer AND v.role = 'active')`

// IsAttached reports whether the mirror is installed, and learns of all changes.
func (r Ref) IsAttached(ctx context.Context, db pgsql.DB) (attached bool, err error) {
	err = db.QueryRow(ctx, r.sql("SELECT EXISTS (SELECT FROM {schema}.mirror_marks h WHERE "+ownRowSQL+" AND "+attachedSQL+")"), r.Name).Scan(&attached)
	return attached, err
}

// Attach gives the active table of a view the mirror's triggers, and starts a copy. A switch moves them like any others.
// isNew is false if the mirror had lost them. The caller has locked the view's versions.
func (r Ref) Attach(ctx context.Context, tx pgx.Tx, view string, active Table) (isNew bool, err error) {
	if err := active.readKeys(ctx, tx); err != nil {
		return false, err
	}
	added, err := tx.Exec(ctx, r.sql(`
INSERT INTO {schema}.mirror_marks (id, mirror, state, consumer, revision, leased_until)
VALUES (`+ownID+`, $1, 'mirror', $2, 0, '-infinity') ON CONFLICT DO NOTHING`), r.Name, view)
	if err != nil {
		return false, err
	}
	if _, err := r.StartCopy(ctx, tx); err != nil {
		return false, err
	}
	var script string
	err = tx.QueryRow(ctx, r.sql(`
SELECT {schema}.detach_mirror($1), string_agg(format(
         'CREATE TRIGGER %I AFTER %s ON %s REFERENCING %s TABLE AS changed EXECUTE FUNCTION {schema}.mark_changes(%L, %L, %L);',
         'daybook_' || $1 || '_' || event, event, $2::text, side, $1, $3::text, CASE WHEN $4 THEN 'tenant' ELSE '' END), '')
  FROM (VALUES ('insert', 'NEW'), ('update', 'NEW'), ('delete', 'OLD')) t(event, side)`),
		r.Name, active.Quoted, strings.Join(active.Keys, ", "), active.PerTenant).Scan(nil, &script)
	if err == nil {
		_, err = tx.Exec(ctx, script)
	}
	return added.RowsAffected() > 0, err
}

// readKeys leaves t.Keys empty if the table does not exist.
func (t *Table) readKeys(ctx context.Context, db pgsql.DB) error {
	return db.QueryRow(ctx, `
SELECT array_agg(quote_ident(a.attname) ORDER BY a.attnum)
  FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey)
 WHERE i.indrelid = to_regclass($1) AND i.indisprimary`, t.Quoted).Scan(&t.Keys)
}

// startCopySQL keeps the age of an unfinished copy, so that whoever waits for that one waits for the new one.
const startCopySQL = `UPDATE {schema}.mirror_marks
   SET key = NULL, tenant = '', copied = 0, stamp = DEFAULT, changed_at = coalesce(changed_at, clock_timestamp()) WHERE `

// StartCopy makes the mirror send every row. found is false if it is not installed.
func (r Ref) StartCopy(ctx context.Context, db pgsql.DB) (found bool, err error) {
	tag, err := db.Exec(ctx, r.sql(startCopySQL+ownRowSQL), r.Name)
	return tag.RowsAffected() > 0, err
}

// QueueCopyAll makes every mirror of a restored store send every row.
func QueueCopyAll(b *pgx.Batch, store string) { b.Queue(expand(startCopySQL+"id = "+ownID, store)) }

// Switch starts a copy of the next table, and marks the keys that only the former one has. It must run in the transaction
// of the switch, because that table may be dropped next.
func (r Ref) Switch(ctx context.Context, tx pgx.Tx, former, next Table) error {
	if _, err := r.StartCopy(ctx, tx); err != nil {
		return err
	}
	if err := former.readKeys(ctx, tx); err != nil || len(former.Keys) == 0 { // a dropped table has taken the triggers along, which is reported
		return err
	}
	var zone string
	if err := tx.QueryRow(ctx, "SELECT current_setting('timezone')").Scan(&zone); err != nil {
		return err
	}
	b := &pgx.Batch{}
	b.Queue("LOCK TABLE " + next.Quoted + " IN SHARE MODE") // it has no triggers yet
	b.Queue("SELECT " + utcSQL)
	b.Queue(r.sql(`
INSERT INTO {schema}.mirror_marks (id, mirror, state, tenant, key, changed_at)
SELECT {schema}.mirror_id(key), $1, 'uncopied', tenant, key, clock_timestamp() FROM (
  SELECT `+former.tenantOf("f")+` AS tenant, `+former.storedKeyOf("f")+` AS key FROM `+former.Quoted+` f
   WHERE NOT EXISTS (SELECT FROM `+next.Quoted+` n WHERE (`+former.keyOf("n")+`) = (`+former.keyOf("f")+`)) OFFSET 0) gone
    ON CONFLICT (id, mirror) DO UPDATE SET stamp = excluded.stamp`), r.Name)
	b.Queue("SELECT set_config('timezone', $1, true)", zone)
	return tx.SendBatch(ctx, b).Close()
}

// ErrRunning is the error of [Ref.Remove] for a mirror that a process still has.
var ErrRunning = errors.New("a running process has this mirror: remove it from App.Mirror, and deploy that first")

// Remove deletes a mirror with its marks and triggers. Its target keeps what it has. found is false if there is no such mirror.
func (r Ref) Remove(ctx context.Context, pool *pgxpool.Pool) (found bool, err error) {
	views, err := Views(ctx, pool, r.Store)
	if views[r.Name] == "" {
		return false, err
	}
	processes, err := report.Read(ctx, pool, r.Store)
	if err != nil {
		return true, err
	}
	for _, p := range processes {
		if p.State == report.Alive && slices.ContainsFunc(p.Workers, r.IsSentBy) && !p.HasExited() {
			return true, ErrRunning
		}
	}
	return true, pgsql.RetryContention(ctx, func() error {
		return pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error { return r.remove(ctx, tx) })
	})
}

func (r Ref) remove(ctx context.Context, tx pgx.Tx) error {
	var detached bool
	b := &pgx.Batch{}
	b.Queue(pgsql.ShortLockWaitSQL)
	b.Queue(r.sql("DELETE FROM {schema}.mirror_marks WHERE "+ownRowSQL), r.Name)
	b.Queue(r.sql("SELECT {schema}.detach_mirror($1)"), r.Name).QueryRow(func(row pgx.Row) error { return row.Scan(&detached) })
	b.Queue(r.sql("DELETE FROM {schema}.mirror_marks WHERE mirror = $1"), r.Name)
	if err := tx.SendBatch(ctx, b).Close(); err != nil || detached {
		return err
	}
	return errors.New("the mirror's triggers belong to another role: connect as the owner of its view's table")
}

// IsSentBy reports whether w is a sender of the mirror, for any version of its view.
func (r Ref) IsSentBy(w report.Worker) bool { return w.Kind == report.Mirror && w.Name == r.Name }

// DropTenant removes the keys of a tenant that has left. Its new shard sends them, so the target loses nothing.
func DropTenant(ctx context.Context, tx pgx.Tx, store, tenant string) error {
	b := &pgx.Batch{}
	b.Queue(expand(startCopySQL+"id = "+ownID+" AND tenant = $1", store), tenant)
	b.Queue(expand("DELETE FROM {schema}.mirror_marks WHERE tenant = $1 AND state <> 'mirror'", store), tenant)
	return tx.SendBatch(ctx, b).Close()
}

// CheckView returns an error if the name of a mirror is taken for another view than the wanted one.
func CheckView(taken, wanted string) error {
	if taken == "" || taken == wanted {
		return nil
	}
	return fmt.Errorf("the name is used for the views %q and %q: give each mirror its own name and target", taken, wanted)
}
