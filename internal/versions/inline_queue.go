package versions

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// InlineClaim lists the events that a transaction must fold into an inline view.
type InlineClaim struct {
	// Direct is true for an untracked view, into which each appender folds its own events.
	Direct bool
	// Positions are the oldest queued events, in order. They stay locked, so that no later event overtakes them.
	Positions []int64
	// Types are the event types that are queued. It is nil for an untracked view.
	Types []string
}

// QueueInlineClaim adds a statement to b that claims up to limit positions and fills c. It claims none until the view
// has folded its history.
func QueueInlineClaim(b *pgx.Batch, c *InlineClaim, ref registry.Ref, limit int) {
	b.Queue(pgsql.Expand(claimInlineSQL, ref.Store), ref.Name, ref.Version, limit).QueryRow(func(row pgx.Row) error {
		return row.Scan(&c.Direct, &c.Types, &c.Positions)
	})
}

// claimInlineSQL also handles a version that has no row in projection_versions, because an earlier release installed it
// or because it was dropped. A dropped version is skipped if the active version receives the event in another way.
const claimInlineSQL = `
SELECT CASE WHEN v.version IS NOT NULL THEN NOT v.tracked AND v.backfilled >= v.target AND (v.role = 'active' OR v.adopted)
            ELSE EXISTS (SELECT FROM {schema}.consumers WHERE consumer = $1 AND version = $2)
              OR NOT EXISTS (SELECT FROM {schema}.projection_versions a JOIN {schema}.consumers c USING (consumer, version)
                              WHERE a.consumer = $1 AND a.role = 'active' AND (a.tracked OR c.kind <> 'inline')) END,
       CASE WHEN v.tracked THEN v.types END,
       CASE WHEN v.tracked AND v.backfilled >= v.target THEN ARRAY(
         SELECT position FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2 ORDER BY position LIMIT $3 FOR UPDATE) END
  FROM (SELECT) one LEFT JOIN {schema}.projection_versions v ON v.consumer = $1 AND v.version = $2`

// QueueFolded adds a statement to b that removes folded events from the view's queue.
func QueueFolded(b *pgx.Batch, ref registry.Ref, events []eventstore.RecordedEvent) {
	positions := make([]int64, len(events))
	for i := range events {
		positions[i] = events[i].Position.Ordinal()
	}
	b.Queue(pgsql.Expand(clearQueueSQL+" AND position = ANY ($3)", ref.Store), ref.Name, ref.Version, positions)
}

const clearQueueSQL = "DELETE FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2"

// ReadQueued returns the events at the given positions, up to the byte limit of a page. It stops before a missing
// event, so that no later event overtakes it.
func ReadQueued(ctx context.Context, tx pgx.Tx, store string, positions []int64) ([]eventstore.RecordedEvent, error) {
	events, err := readEvents(ctx, tx, store, "e.position = ANY ($1) ORDER BY e.position", positions)
	n := 0
	for n < len(events) && events[n].Position.Ordinal() == positions[n] {
		n++
	}
	if err == nil && n == 0 && len(positions) > 0 {
		err = &eventstore.HistoryError{
			Reason: fmt.Sprintf("the queued event at position %d is missing from the events table", positions[0]), Remedy: "run `daybook check`",
		}
	}
	return events[:n], err
}

// TakeHistory returns the next events of an inline view's history and records them as folded. The first call empties
// the view's table.
func TakeHistory(ctx context.Context, tx pgx.Tx, b Build, limit int) ([]eventstore.RecordedEvent, error) {
	if b.Backfilled == 0 {
		if _, err := tx.Exec(ctx, "DELETE FROM "+pgsql.Quote(b.Home, b.Storage())); err != nil {
			return nil, err
		}
	}
	const maxScanned = 20_000 // keeps the transaction short when few events match
	through := min(b.Backfilled+maxScanned, b.Target)
	events, err := readEvents(ctx, tx, b.Store, "e.position > $1 AND e.position <= $2 AND "+upcast.SelectsSQL("$3::text[]")+" ORDER BY e.position LIMIT $4",
		b.Backfilled, through, b.Types, limit)
	if err != nil {
		return nil, err
	}
	if err := eventrows.RequireHistory(ctx, tx, b.Store, b.Backfilled, b.Target); err != nil {
		return nil, err
	}
	if pagesize.Full(events, limit) {
		through = events[len(events)-1].Position.Ordinal()
	}
	const upToNextEvent = "backfilled = least(target, (SELECT min(position) - 1 FROM {schema}.events WHERE position > $3))"
	return events, update(ctx, tx, b.Ref, upToNextEvent, through)
}

func readEvents(ctx context.Context, tx pgx.Tx, store, where string, args ...any) ([]eventstore.RecordedEvent, error) {
	args = append([]any{pgx.QueryExecModeDescribeExec}, args...) // a cached plan would lock every partition of the log
	return eventrows.ReadPage(ctx, tx, store, "position", "SELECT e.* FROM {schema}.events e WHERE "+where, args...)
}

const stalledPrefix = "inline: "

// Stalled reports whether an inline view cannot fold its next event.
func (b Build) Stalled() bool { return strings.HasPrefix(b.Problem, stalledPrefix) }

// QueueStalled adds a statement to b that records why an inline view cannot fold its next event. A nil cause clears the
// record.
func QueueStalled(b *pgx.Batch, ref registry.Ref, cause error) {
	var problem string
	if cause != nil {
		problem = safetext.Truncate(stalledPrefix+cause.Error(), 2000)
	}
	b.Queue(pgsql.Expand(`
UPDATE {schema}.projection_versions SET problem = $3
 WHERE consumer = $1 AND version = $2 AND problem <> $3 AND ($3 <> '' OR starts_with(problem, $4))`, ref.Store),
		ref.Name, ref.Version, problem, stalledPrefix)
}
