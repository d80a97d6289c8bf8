package deadletter

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
)

// HistoryEntry is an operator's action, with the consumer and dead letter that it affected.
type HistoryEntry struct {
	Action
	Consumer string    `json:"consumer"`
	Letter   uuid.UUID `json:"letter,omitzero"` // zero for a cancelled plan or an accepted gap
}

// History returns the latest 100 actions on the dead letters of a consumer, newest first. An empty name selects all
// consumers. Redrives are listed by [Letters.Plans] instead.
func (l *Letters) History(ctx context.Context, consumer string) ([]HistoryEntry, error) {
	if err := check.Text("consumer", consumer, 0, "name a consumer, or none for all"); err != nil {
		return nil, err
	}
	return read(ctx, l, "history", func(tx pgx.Tx) ([]HistoryEntry, error) {
		// A rebuild copies actions with their dead letters. DISTINCT ON returns only the latest copy.
		rows, _ := tx.Query(ctx, l.sql(`
SELECT DISTINCT ON (at, consumer) at, actor, what, redrive, reason, consumer, letter FROM {schema}.letter_actions
 WHERE what <> 'redrive' AND $1 IN ('', consumer) ORDER BY at DESC, consumer DESC, action DESC LIMIT 100`), consumer)
		return bulk.Collect(rows, func(e *HistoryEntry) []any {
			return []any{&e.At, &e.Actor, &e.What, &e.Plan, &e.Reason, &e.Consumer, &e.Letter}
		})
	})
}
