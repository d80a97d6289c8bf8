package livetest

import (
	"context"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/inlining"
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
