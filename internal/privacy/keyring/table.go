package keyring

import (
	"cmp"
	"context"
	"maps"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// durable makes the commit wait for the disk even where synchronous_commit is off, and reports a cancelled wait for a
// standby.
const durable = `set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), true), ` + pgsql.ShowWarningsSQL

// ForgottenSQL is true if the stored subject that an SQL expression names was forgotten.
func ForgottenSQL(subject string) string {
	return `EXISTS (SELECT FROM {schema}.subject_keys k WHERE k.subject = ` + subject + ` AND k.wrapped IS NULL)`
}

// Table reads and writes the keys of one store. For writes, DB must not be in a transaction.
type Table struct {
	DB     pgsql.DB
	Schema string
}

func (t Table) row(ctx context.Context, sql string, args ...any) pgx.Row {
	return t.DB.QueryRow(ctx, pgsql.Expand(sql, t.Schema), args...)
}

// write commits one statement durably and under READ COMMITTED, regardless of the role's defaults. It reports whether
// the statement returned a row.
func (t Table) write(ctx context.Context, sql string, args ...any) (done bool, err error) {
	return t.writeAndScan(ctx, nil, sql, args...)
}

// writeAndScan is write that also scans the row into dest. The values count only if there is no error.
func (t Table) writeAndScan(ctx context.Context, dest []any, sql string, args ...any) (done bool, err error) {
	var b pgx.Batch
	b.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	b.Queue(`SELECT ` + durable)
	b.Queue(pgsql.Expand(sql, t.Schema), args...).Query(func(rows pgx.Rows) error {
		done = rows.Next()
		if done && dest != nil {
			return rows.Scan(dest...)
		}
		return nil
	})
	b.Queue(`COMMIT`)
	err = t.DB.SendBatch(ctx, &b).Close()
	return done, err
}

// Root returns the keyring and its wrapped root keyset, which is nil before the first [Table.SetRoot].
func (t Table) Root(ctx context.Context) (ring personal.Keyring, root []byte, err error) {
	s, root, err := t.describe(ctx)
	return s.ring, root, err
}

func (t Table) describe(ctx context.Context) (s store, root []byte, err error) {
	var id pgtype.UUID
	var database string
	err = t.row(ctx, `SELECT id, root, current_database()::text, `+tenantsql.HasTenantsSQL+` FROM {schema}.keyring`).Scan(&id, &root, &database, &s.tenants)
	s.ring = personal.Keyring{ID: id.Bytes, Location: pgsql.Quote(database, cmp.Or(t.Schema, pgsql.DefaultSchema))}
	return s, root, err
}

// SetRoot replaces the root keyset. It reports false if the stored keyset differs from old.
func (t Table) SetRoot(ctx context.Context, id uuid.UUID, old, root []byte) (bool, error) {
	return t.write(ctx, `UPDATE {schema}.keyring SET id = $1, root = $3 WHERE coalesce(root, '') = $2 RETURNING 1`, id.String(), pgsql.NotNull(old), root)
}

// Adopt gives the store the ID and root keyset of another store. It reports false if a subject has ever had a key here.
// Processes that have opened the previous keyring can use no keys until they restart.
func (t Table) Adopt(ctx context.Context, id uuid.UUID, root []byte) (adopted bool, err error) {
	var b pgx.Batch
	b.Queue(`BEGIN ISOLATION LEVEL READ COMMITTED`)
	// The lock has its own statement, so that the update sees the keys that were created during the wait.
	b.Queue(pgsql.Expand(`SELECT `+durable+` FROM {schema}.keyring FOR UPDATE`, t.Schema))
	b.Queue(pgsql.Expand(`
WITH adopted AS (UPDATE {schema}.keyring SET id = $1, root = $2 WHERE NOT EXISTS (SELECT FROM {schema}.subject_keys WHERE had_key) RETURNING 1)
SELECT EXISTS (TABLE adopted)`, t.Schema), id.String(), root).QueryRow(func(row pgx.Row) error { return row.Scan(&adopted) })
	b.Queue(`COMMIT`)
	err = t.DB.SendBatch(ctx, &b).Close()
	return adopted, err
}

// Keys are subjects' keys as of one snapshot.
type Keys struct {
	Root     []byte // the keyset that wraps the keys
	Subjects []string
	Wrapped  [][]byte // parallel to Subjects; nil if forgotten
}

func (t Table) keys(ctx context.Context, selection string, args ...any) (k Keys, err error) {
	err = t.row(ctx, `
SELECT r.root, k.* FROM {schema}.keyring r,
       (SELECT array_agg(subject ORDER BY subject), array_agg(wrapped ORDER BY subject) FROM (`+selection+`) s) k LIMIT 1`,
		args...).Scan(&k.Root, &k.Subjects, &k.Wrapped)
	return k, err
}

// Load returns the keys of those subjects that have a row.
func (t Table) Load(ctx context.Context, subjects []string) (Keys, error) {
	return t.keys(ctx, `SELECT subject, wrapped FROM {schema}.subject_keys WHERE subject = ANY($1::text[])`, subjects)
}

// Page returns the keys that follow a subject, without the forgotten ones.
func (t Table) Page(ctx context.Context, after string, limit int) (Keys, error) {
	return t.keys(ctx, `SELECT subject, wrapped FROM {schema}.subject_keys WHERE subject > $1 AND wrapped IS NOT NULL ORDER BY subject LIMIT $2`, after, limit)
}

// storeSQL begins a statement that writes the keys if their root is current. Its lock keeps a rotation from retiring that
// root before the commit.
func storeSQL(onConflict string) string {
	return `
WITH ring AS (SELECT FROM {schema}.keyring WHERE root = $1 FOR SHARE),
stored AS (
  INSERT INTO {schema}.subject_keys AS k (subject, wrapped)
  SELECT n.* FROM ring, unnest($2::text[], $3::bytea[]) n ORDER BY 1 ON CONFLICT (subject) DO ` + onConflict + `)
`
}

func (t Table) store(ctx context.Context, k Keys, onConflict string) (bool, error) {
	return t.write(ctx, storeSQL(onConflict)+`SELECT 1 FROM ring`, k.Root, k.Subjects, k.Wrapped)
}

// Offer is [Table.Create] that returns the keys which it has stored and committed. Of several keys for one subject, it
// stores at most one. It stores none if k.Root is out of date.
func (t Table) Offer(ctx context.Context, k Keys) (Keys, error) {
	stored := Keys{Root: k.Root}
	sql := storeSQL(`NOTHING RETURNING subject, wrapped`) + `SELECT array_agg(subject), array_agg(wrapped) FROM stored`
	if _, err := t.writeAndScan(ctx, []any{&stored.Subjects, &stored.Wrapped}, sql, k.Root, k.Subjects, k.Wrapped); err != nil {
		return Keys{}, err
	}
	return stored, nil
}

// Create stores the keys of subjects that have no row. It reports false if k.Root is out of date.
func (t Table) Create(ctx context.Context, k Keys) (bool, error) { return t.store(ctx, k, `NOTHING`) }

// Rewrap replaces the keys of subjects that are not forgotten. It reports false if k.Root is out of date.
func (t Table) Rewrap(ctx context.Context, k Keys) (bool, error) {
	return t.store(ctx, k, `UPDATE SET wrapped = excluded.wrapped WHERE k.wrapped IS NOT NULL`)
}

// Changes says which cached keys are out of date.
type Changes struct {
	Erasures personal.Erasures
	// Forgotten lists the subjects of the new erasures. If it is shorter than their number, any key may be out of date.
	Forgotten []string
	// Server changes with a restart, failover or restore, which may have lost keys.
	Server string
	// Lease is how long the answer may be relied on.
	Lease time.Duration
}

// changesSQL reads the erasures after the number $1. Only a store with tenants counts them by tenant.
var changesSQL = `
SELECT r.erasures, ARRAY(SELECT subject FROM {schema}.subject_keys WHERE erasure > $1 ORDER BY erasure LIMIT $2),
       concat(r.tableoid, ' ', extract(epoch FROM pg_postmaster_start_time()), ' ', s.tenants), ` + LeaseSQL + `, s.tenants, t.names, t.numbers, t.subjects
  FROM {schema}.keyring r, (SELECT ` + tenantsql.HasTenantsSQL + ` AS tenants) s, LATERAL (
       SELECT array_agg(name) AS names, array_agg(number) AS numbers, coalesce(sum(subjects), 0)::bigint AS subjects FROM (
         SELECT ` + tenantsql.OwnerSQL("subject") + ` AS name, max(erasure) AS number, count(*) AS subjects
           FROM {schema}.subject_keys WHERE s.tenants AND r.erasures > $1 AND erasure > $1 GROUP BY 1) g) t LIMIT 1`

// ChangesSince returns the changes after an earlier result, or after the zero value. It lists up to limit subjects.
func (t Table) ChangesSince(ctx context.Context, known Changes, limit int) (c Changes, err error) {
	var hasTenants bool
	var tenants []string
	var numbers []uint64
	var subjects uint64
	before := known.Erasures
	err = t.row(ctx, changesSQL, int64(before.Total), limit).
		Scan(&c.Erasures.Total, &c.Forgotten, &c.Server, (*int64)(&c.Lease), &hasTenants, &tenants, &numbers, &subjects)
	if err != nil || !hasTenants {
		return c, err
	}
	continues := c.Server == known.Server && c.Erasures.Total == before.Total+subjects
	if continues && subjects == 0 {
		c.Erasures = before
		return c, nil
	}
	if !continues && before.Total > 0 { // a restore or the removal of a tenant may have changed the known erasures
		return t.ChangesSince(ctx, Changes{}, 0)
	}
	c.Erasures.Removed = before.Removed + c.Erasures.Total - before.Total - subjects
	c.Erasures.Latest = map[string]uint64{}
	maps.Copy(c.Erasures.Latest, before.Latest)
	for i, tenant := range tenants {
		c.Erasures.Latest[tenant] = numbers[i]
	}
	return c, nil
}
