package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Transact calls f with the projection's builds, in a transaction that excludes other changes to them. If f has to wait
// for a lock, the transaction is rolled back and retried until ctx ends.
func Transact(ctx context.Context, pool pgsql.Beginner, store, name string, f func(tx pgx.Tx, builds []Build) error) error {
	return pgsql.RetryContention(ctx, func() error { return transactOnce(ctx, pool, store, name, f) })
}

func transactOnce(ctx context.Context, pool pgsql.Beginner, store, name string, f func(pgx.Tx, []Build) error) error {
	return pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		// Readers queue behind a waiting DDL statement, so the lock timeout bounds their delay.
		if _, err := tx.Exec(ctx, pgsql.ShortLockWaitSQL); err != nil {
			return err
		}
		builds, err := Lock(ctx, tx, store, name)
		if err != nil {
			return err
		}
		return f(tx, builds)
	})
}

// Lock excludes other changes to a projection's builds until tx ends, and returns the builds.
func Lock(ctx context.Context, tx pgx.Tx, store, name string) (builds []Build, err error) {
	b := &pgx.Batch{}
	b.Queue("SELECT pg_advisory_xact_lock($1)", pgsql.LockKey(pgsql.Expand("daybook projection\x00{schema}\x00", store)+name))
	QueueList(b, &builds, store, name)
	err = tx.SendBatch(ctx, b).Close()
	return builds, err
}

// update runs an UPDATE with the given SET assignments on one build's row. The placeholders of args start at $3.
func update(ctx context.Context, db pgsql.DB, ref registry.Ref, assignments string, args ...any) error {
	return exec(ctx, db, ref, "UPDATE {schema}.projection_versions SET "+assignments+" WHERE consumer = $1 AND version = $2", args...)
}

// exec runs a statement whose first two parameters are the name and version of ref.
func exec(ctx context.Context, db pgsql.DB, ref registry.Ref, sql string, args ...any) error {
	_, err := pgsql.Maintenance(db).Exec(ctx, pgsql.Expand(sql, ref.Store), append([]any{ref.Name, ref.Version}, args...)...)
	return err
}

// restartWorkers is a SET assignment for [update] that restarts a build's workers, by changing the build's generation.
const restartWorkers = "generation = gen_random_uuid()"

// SetTarget sets the log position that a build must reach before it is complete.
func SetTarget(ctx context.Context, db pgsql.DB, ref registry.Ref, target int64) error {
	return update(ctx, db, ref, "target = $3", target)
}

// SetProblem records why a build cannot become active, unless the build has restarted since b was read. An empty
// problem clears the record.
func SetProblem(ctx context.Context, db pgsql.DB, b Build, problem string) error {
	if b.Problem == problem {
		return nil
	}
	return update(ctx, db, b.Ref, "problem = CASE generation WHEN $4::text::uuid THEN $3 ELSE problem END", problem, b.Generation.String())
}

func (b Build) deadLetters() parking.Owner {
	return parking.Owner{Schema: b.Store, Consumer: b.Name, Version: b.Version}
}
