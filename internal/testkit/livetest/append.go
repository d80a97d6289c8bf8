package livetest

import (
	"context"
	"iter"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/store/inlining"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// InlineFunc is an inline handler of all events, for the field Inline of postgres.Config. It runs in the transaction of
// each append that has events, so a test can block or fail there.
type InlineFunc func(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error

func (InlineFunc) LogTo(*slog.Logger) {}

func (InlineFunc) WithHandlers() []string { return nil }

func (InlineFunc) Demand(writes []eventstore.Write) inlining.Demand {
	if !slices.ContainsFunc(writes, func(w eventstore.Write) bool { return len(w.Events) > 0 }) {
		return inlining.Demand{}
	}
	return inlining.Demand{Events: []int{1}, Handlers: true}
}

func (f InlineFunc) Apply(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
	return f(ctx, tx, events)
}

func (InlineFunc) Begin(*pgx.Batch, inlining.Demand, inlining.Mode) inlining.Fold {
	panic("livetest: an InlineFunc has no views")
}

// Join returns a context whose reads and writes run in tx, as that of daybook.Tx.
func Join(ctx context.Context, tx pgx.Tx) context.Context { return callertx.FromPgx(tx).Bind(ctx) }

// TxStore calls a store with contexts that join one transaction.
type TxStore struct {
	Store *pgstore.Store
	Tx    pgx.Tx
}

// InTx returns store inside tx.
func InTx(store *pgstore.Store, tx pgx.Tx) TxStore { return TxStore{store, tx} }

func (s TxStore) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	return s.Store.Append(Join(ctx, s.Tx), writes...)
}

func (s TxStore) ReadStream(ctx context.Context, stream eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return s.Store.ReadStream(Join(ctx, s.Tx), stream, r)
}
