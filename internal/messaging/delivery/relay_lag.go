package delivery

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/outbox"
)

// Lag describes how far publishing is behind the log.
type Lag struct {
	// State is the stored state: "running", "paused", "stopped", or "not started" if no relay has ever run. Reason
	// explains a state other than "running".
	State, Reason string
	// Owner lists the publishing processes, sorted and separated by ", ". It is empty if there are none.
	Owner string
	// Cursor is the checkpoint: everything up to it is published. Head is the safe head of the log.
	Cursor, Head eventstore.Position
	// Behind is the distance from Cursor to Head, an upper bound on the unpublished positions.
	Behind int64
	// Age is the age of the oldest unpublished message, or zero if there is none.
	Age time.Duration
	// Segments has the lag of each segment. Cursor is the minimum over the segments; Behind and Age are the maximums.
	Segments []SegmentLag
}

// SegmentLag is the [Lag] of a range of partitions.
type SegmentLag struct {
	Segment int
	// FirstPartition and LastPartition are inclusive.
	FirstPartition, LastPartition int
	// Owner is the process that publishes the segment, or empty.
	Owner  string
	Cursor eventstore.Position
	Behind int64
	Age    time.Duration
}

// Lag reads the progress of all relays of the store from the database. It returns a [*outbox.NotInstalledError] if the outbox
// tables are missing. It first asks resting relays to store their checkpoints, and gives them up to 250 ms.
func (r *Relay) Lag(ctx context.Context) (Lag, error) {
	db := r.life.DB(r.pool)
	progress.Refresh(ctx, db, r.ref.Store, r.ref.Name)
	found, err := progress.Read(ctx, db, progress.Query{Schema: r.ref.Store, Names: []string{r.ref.Name}, Version: r.ref.Version, Lag: progress.Unsent})
	l := Lag{State: notStarted}
	if len(found) > 0 {
		l = lagOf(found[0])
	} else if err == nil || pgsql.IsMissing(err) {
		if missing := r.checkInstalled(ctx, db); missing != nil {
			return Lag{}, missing
		}
	}
	if err == nil && len(l.Segments) == 0 {
		l.Age, err = progress.OutboxAge(ctx, db, r.ref.Store, r.rows.Partitions())
	}
	if err == nil {
		l.Head, err = r.rows.SafeHead(ctx)
	}
	if err != nil {
		return Lag{}, fmt.Errorf("outbox: read relay lag: %w", err)
	}
	l.Behind = max(l.Head.Ordinal()-l.Cursor.Ordinal(), 0)
	for i := range l.Segments {
		s := &l.Segments[i]
		s.Behind = max(l.Head.Ordinal()-s.Cursor.Ordinal(), 0)
	}
	return l, nil
}

// lagOf converts everything that does not depend on the head of the log.
func lagOf(c progress.Consumer) Lag {
	l := Lag{State: c.State, Reason: c.Reason, Owner: strings.Join(c.Workers(), ", "), Cursor: eventstore.PositionAt(c.Slowest().Checkpoint)}
	for _, s := range c.Segments {
		l.Age = max(l.Age, c.Age(s.Oldest))
		l.Segments = append(l.Segments, SegmentLag{
			Segment: s.Number, FirstPartition: s.FirstPartition, LastPartition: s.LastPartition,
			Owner: s.Worker, Cursor: eventstore.PositionAt(s.Checkpoint), Age: c.Age(s.Oldest),
		})
	}
	return l
}

const notStarted = "not started"

// checkInstalled returns a [*outbox.NotInstalledError] if an outbox table is missing.
func (r *Relay) checkInstalled(ctx context.Context, db *pgxpool.Pool) error {
	switch missing, err := pgsql.MissingTable(ctx, db, r.ref.Store, "consumers", "outbox_tails", "subscribers"); {
	case err != nil:
		return fmt.Errorf("outbox: check the tables: %w", err)
	case missing != "":
		return &outbox.NotInstalledError{Schema: r.ref.Store, Missing: "table " + missing}
	}
	return nil
}
