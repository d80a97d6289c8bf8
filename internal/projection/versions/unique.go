package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/rowswap"
)

// HasUniqueIndex reports whether the application has put one on the table of the view b. Its rows may then be valid only
// between appends, so the build must keep appends whole even while it has no readers.
func (b Build) HasUniqueIndex(ctx context.Context, db pgsql.DB) (has bool, err error) {
	sql := "SELECT " + rowswap.IndexesSQL(pgsql.Quote(b.Home, b.Storage())) + " IS NOT NULL"
	err = db.QueryRow(ctx, sql, pgx.QueryExecModeExec).Scan(&has)
	return has, err
}

// completeHistory extends a page of past events to the end of its last append, if b has a unique index.
func completeHistory(ctx context.Context, tx pgx.Tx, b Build, page *protocol.Page) error {
	end := page.Through.Ordinal()
	if end >= b.Target || len(page.Events) == 0 {
		return nil
	}
	if has, err := b.HasUniqueIndex(ctx, tx); !has || err != nil {
		return err
	}
	log := logOf(tx, b.Store)
	outline, err := log.Outline(ctx, b.Backfilled, min(end+eventlog.MaxExtent, b.Target), b.Types)
	open, splits := outline.SplitAt(end)
	if err != nil || !splits || open.TooLarge() {
		return err
	}
	for page.Through.Ordinal() < open.Last {
		next, err := log.Scan(ctx, eventlog.Query{After: page.Through.Ordinal(), Through: open.Last, Types: b.Types, Limit: int(open.Last - end)})
		if err != nil {
			return err
		}
		page.Events = append(page.Events, next.Events...)
		page.Through = next.Through
	}
	return nil
}
