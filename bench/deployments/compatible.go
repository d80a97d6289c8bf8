//go:build !release

package deployments

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

// compatible declares that the columns of v mean the same as in its previous version.
func compatible[S any](v projection.View[string, S]) projection.Definition {
	v.CompatibleWith = v.Version - 1
	return v
}

// of is [projection.Of].
func of[S, E any](fold func(S, E) S) projection.Fold[string, S] { return projection.Of(fold) }

// keepEpoch does what `daybook epoch keep` does.
func keepEpoch(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := pgstore.SetEpoch(ctx, pool, "daybook", pgstore.EpochKeep)
	return err
}
