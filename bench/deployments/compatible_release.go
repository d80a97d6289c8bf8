//go:build release

package deployments

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/projection"
)

// compatible returns v, because the latest release needs no declaration.
func compatible[S any](v projection.View[string, S]) projection.Definition { return v }

// of stands in for projection.Of, which the latest release lacks.
func of[S, E any](fold func(S, E) S) projection.Fold[string, S] {
	return projection.On(projection.ByStream, func(s S, e projection.Event[E]) S { return fold(s, e.Payload) })
}

// keepEpoch does what `daybook epoch keep` does.
func keepEpoch(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := postgres.SetEpoch(ctx, pool, "daybook", postgres.EpochKeep)
	return err
}
