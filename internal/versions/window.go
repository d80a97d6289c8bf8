package versions

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// WindowClock names the table that holds a window's watermark, beside its Tables. It is empty before the first event.
const WindowClock = "_clock"

// IsWindow reports whether b belongs to package window. It has a schema like a handler projection, and known columns
// like a view.
func (b Build) IsWindow() bool { return !b.IsView() && len(b.Fields) > 0 }

// inheritFirings marks the open windows of next that the active build has fired. The active build may be partway through
// the callbacks of an event that its checkpoint does not cover yet. The caller has fenced both builds.
func inheritFirings(ctx context.Context, tx pgx.Tx, active, next Build) error {
	if !active.IsWindow() || !next.IsWindow() {
		return nil
	}
	if missing, err := pgsql.MissingTable(ctx, tx, active.Storage(), active.Name); err != nil || missing != "" {
		return err
	}
	_, err := tx.Exec(ctx, fmt.Sprintf(`
UPDATE %s n SET window_firings = a.window_firings, window_status = a.window_status FROM %s a
 WHERE n.window_status = 'open' AND a.window_status <> 'open' AND a.window_firings > n.window_firings
   AND (a.key, a.window_start, a.window_end) = (n.key, n.window_start, n.window_end)`,
		pgsql.Quote(next.Storage(), next.Name), pgsql.Quote(active.Storage(), active.Name)))
	return err
}
