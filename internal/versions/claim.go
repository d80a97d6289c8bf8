package versions

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrTableInUse is returned by [Claim] for a table that replay must not write to.
var ErrTableInUse = errors.New("it may hold the rows of another version")

// Claim lets a handler projection write to a table that its Setup neither created nor cleared. table is a quoted,
// qualified name. Other versions that may write to the same table are marked as overwritten.
func Claim(ctx context.Context, pool *pgxpool.Pool, ref registry.Ref, table string, mustBeEmpty bool) error {
	// There is no retry, because the caller's own open transaction may hold the conflicting lock.
	return transactOnce(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		b, found := Find(builds, ref.Version)
		var committed, partition, hasRows bool
		err := tx.QueryRow(ctx, "SELECT count(*) > 0, count(*) FILTER (WHERE relispartition) > 0 FROM pg_class WHERE oid = to_regclass($1)", table).
			Scan(&committed, &partition)
		switch {
		case err != nil, partition, slices.Contains(b.Claimed, table): // a partition is claimed through its parent
			return err
		case !found, b.Overwritten, b.Role == Retired:
			return ErrTableInUse
		}
		rivals := slices.DeleteFunc(builds, func(o Build) bool { return o.Claimed != nil && !slices.Contains(o.Claimed, table) })
		if err := overwrite(ctx, tx, ref, rivals); err != nil {
			return err
		}
		if mustBeEmpty && committed { // overwrite has fenced the other writers, so an empty table stays empty
			if err := tx.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+table+")").Scan(&hasRows); err != nil {
				return err
			}
		}
		if hasRows {
			return ErrTableInUse
		}
		return update(ctx, tx, ref, "claimed = claimed || $3::text", table)
	})
}

// Overwrite permanently pauses the other handler versions that declare no Tables, because ref has taken over their
// tables.
func Overwrite(ctx context.Context, tx pgx.Tx, ref registry.Ref) error {
	builds, err := List(ctx, tx, ref.Store, ref.Name)
	if err != nil {
		return err
	}
	return overwrite(ctx, tx, ref, builds)
}

func overwrite(ctx context.Context, tx pgx.Tx, by registry.Ref, builds []Build) error {
	for _, b := range builds {
		if b.Ref == by || b.IsView() || len(b.Tables) > 0 || b.Overwritten {
			continue
		}
		if err := registry.SetPaused(ctx, tx, b.Ref, true, fmt.Sprintf("version %d has taken over its tables", by.Version)); err != nil {
			return err
		}
		if err := update(ctx, tx, b.Ref, "overwritten = true, "+restartWorkers); err != nil {
			return err
		}
	}
	return nil
}
