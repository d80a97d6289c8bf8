package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Building an index after a load is several times cheaper than keeping it up to date. Dropping it locks out readers, and
// the reads of new code try the table of their own version first. The drop therefore has a short transaction of its own.
// The database remembers what is missing, and every switch creates it, whichever release runs the switch.

// StandInsSQL selects the composite types s that stand in for the dropped indexes of the tables c.
const StandInsSQL = `
  FROM pg_class c JOIN pg_class s ON s.relnamespace = c.relnamespace AND s.relkind = 'c' AND s.relnatts = 1
  JOIN pg_attribute a ON a.attrelid = s.oid AND a.attname = c.relname AND a.atttypid = 'regclass'::regtype`

// definedSQL is true if the stand-in s has a definition that projection_ddl accepts.
const definedSQL = `(pg_has_role(s.relowner, c.relowner, 'USAGE') AND obj_description(s.reltype, 'pg_type') LIKE 'daybook USING %') IS TRUE`

// DeferIndexes drops the declared indexes of the view b, if it is still building and its table is empty. It keeps unique
// indexes, and those that were made by hand. It waits only briefly for locks, and fails in the same way while pg_dump runs.
func (b Build) DeferIndexes(ctx context.Context, pool pgsql.Beginner) error {
	return transactOnce(ctx, pool, b.Store, b.Name, func(tx pgx.Tx, builds []Build) error {
		if now, _ := Find(builds, b.Version); now.Role != Building || now.Complete || now.Generation != b.Generation {
			return nil
		}
		return b.ddl(ctx, tx, b.ownTable(), "unindex")
	})
}

// AwaitsIndexes reports whether the table of the view b is empty, and lacks the indexes that [Build.DeferIndexes] drops.
// If an earlier release has filled such a table, creating them is left to the switch, which has no time limit.
func (b Build) AwaitsIndexes(ctx context.Context, db pgsql.DB) (awaits bool, err error) {
	table := pgsql.Quote(b.Home, b.Storage())
	err = db.QueryRow(ctx, `
SELECT EXISTS (SELECT `+StandInsSQL+` WHERE c.oid = to_regclass($1::text) AND `+definedSQL+`)
   AND NOT EXISTS (SELECT FROM `+table+`)`, pgx.QueryExecModeExec, table).Scan(&awaits)
	return awaits, err
}

// RestoreIndexes creates the indexes that [Build.DeferIndexes] has dropped. It blocks only writers.
func (b Build) RestoreIndexes(ctx context.Context, tx pgx.Tx) error {
	if err := pgsql.DisplaceVacuum(ctx, tx, pgsql.Quote(b.Home, b.Storage())); err != nil {
		return err
	}
	return b.ddl(ctx, tx, b.ownTable(), "reindex")
}

// ReleaseLostIndexes frees the names of the indexes that [Build.RestoreIndexes] cannot create, as after a restore without
// comments. The caller must create the declared indexes of the view b in tx.
func (b Build) ReleaseLostIndexes(ctx context.Context, tx pgx.Tx) error {
	return b.dropStandInsWhere(ctx, tx, "NOT "+definedSQL)
}

// DropStandIns forgets the dropped indexes of the view b, whose table is about to be dropped, or was just created again.
// DROP TABLE leaves the stand-ins behind.
func (b Build) DropStandIns(ctx context.Context, tx pgx.Tx) error {
	return b.dropStandInsWhere(ctx, tx, "true")
}

func (b Build) dropStandInsWhere(ctx context.Context, tx pgx.Tx, condition string) error {
	var names string
	err := tx.QueryRow(ctx, `SELECT coalesce(string_agg(s.oid::regclass::text, ', '), '')`+StandInsSQL+` WHERE c.oid = to_regclass($1::text) AND `+condition,
		pgsql.Quote(b.Home, b.Storage())).Scan(&names)
	if err == nil && names != "" {
		_, err = tx.Exec(ctx, "DROP TYPE "+names)
	}
	return err
}

// ownTable returns the argument other, with which projection_ddl works on the table of b.
func (b Build) ownTable() int {
	if b.IsShadow() {
		return b.Number()
	}
	return 0
}
