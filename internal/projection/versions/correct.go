package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Correct starts a rebuild of a version whose rows differ from a replay by this executable. It does so only once, because
// no rebuild cures a fold that is not pure. later is true if the version is paused, or another build is under way.
func Correct(ctx context.Context, pool pgsql.Beginner, audited Build) (started, later bool, err error) {
	err = Transact(ctx, pool, audited.Store, audited.Name, func(tx pgx.Tx, builds []Build) error {
		active, _ := ActiveOf(builds)
		_, pending := Pending(builds)
		started, later = false, pending || active.State != "running"
		if later || active.Generation != audited.Generation {
			return nil
		}
		const sql = "UPDATE {schema}.projection_versions SET corrected_by = $3 WHERE consumer = $1 AND version = $2 AND corrected_by <> $3"
		tag, err := tx.Exec(ctx, pgsql.Expand(sql, active.Store), active.Name, active.Version, report.BuildID())
		if started = tag.RowsAffected() > 0; err != nil || !started {
			return err
		}
		return addShadowWithDiscards(ctx, tx, active)
	})
	return started && err == nil, later, err
}
