package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Building an index after a load is several times cheaper than keeping it up to date. Dropping it locks out readers, and
// the reads of new code try the table of their own version first. The drop therefore has a short transaction of its own.
// The database remembers what is missing, and every switch creates it, whichever release runs the switch.

// DeferIndexes drops the declared indexes of the view b, if it is still building and its table is empty. It keeps unique
// indexes, and those that were made by hand. It waits only briefly for locks.
func (b Build) DeferIndexes(ctx context.Context, pool Beginner) error {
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
SELECT EXISTS (SELECT FROM pg_depend d JOIN pg_class s ON s.oid = d.objid AND s.relkind = 'S'
                WHERE (d.classid, d.refclassid, d.refobjid) = ('pg_class'::regclass, 'pg_class'::regclass, $1::text::regclass)
                  AND obj_description(s.oid, 'pg_class') LIKE 'daybook USING %')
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

// ownTable returns the argument other, with which projection_ddl works on the table of b.
func (b Build) ownTable() int {
	if b.IsShadow() {
		return b.Number()
	}
	return 0
}
