package pgsql

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Committing is a transaction together with the batch that will commit it. outbox.Enqueue queues its statement on that
// batch, which saves a round trip and holds back the safe head for a shorter time.
type Committing struct {
	pgx.Tx
	Last *pgx.Batch
}

type committingKey struct{}

// OfferBatch returns a context that carries the batch that will commit tx. It passes the batch through an interface
// that users may implement, whose statements must still run at once.
func OfferBatch(ctx context.Context, tx pgx.Tx, last *pgx.Batch) context.Context {
	return context.WithValue(ctx, committingKey{}, &Committing{tx, last})
}

// AcceptBatch returns tx as a [Committing] if ctx offers a batch for it, and otherwise tx itself.
func AcceptBatch(ctx context.Context, tx pgx.Tx) pgx.Tx {
	if c, ok := ctx.Value(committingKey{}).(*Committing); ok && c.Tx == tx {
		return c
	}
	return tx
}
