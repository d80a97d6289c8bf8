package outbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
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

// Lag reads the progress of all relays of the store from the database. It returns a [*NotInstalledError] if the outbox
// tables are missing.
func (r *Relay) Lag(ctx context.Context) (Lag, error) {
	var l Lag
	rows, err := r.life.DB(r.pool).Query(ctx, r.sql(lagSQL), pgx.QueryExecModeExec, r.ref.Name, r.ref.Version)
	if err == nil {
		err = l.collect(rows)
	}
	if l.State == notStarted || pgsql.IsMissing(err) {
		if missing := r.checkInstalled(ctx, r.life.DB(r.pool)); missing != nil {
			return Lag{}, missing
		}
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

// collect scans the result of lagSQL: one row per segment, or a single row if no relay has registered.
func (l *Lag) collect(rows pgx.Rows) error {
	var (
		s      SegmentLag
		number *int
		cursor int64
		age    float64
		owners []string
	)
	lowest := int64(-1)
	_, err := pgx.ForEachRow(rows, []any{&l.State, &l.Reason, &number, &s.FirstPartition, &s.LastPartition, &s.Owner, &cursor, &age}, func() error {
		s.Cursor, s.Age = eventstore.PositionAt(cursor), time.Duration(age*float64(time.Second))
		if lowest < 0 || cursor < lowest {
			lowest = cursor
		}
		l.Age = max(l.Age, s.Age)
		if number != nil {
			s.Segment = *number
			l.Segments = append(l.Segments, s)
		}
		if s.Owner != "" && !slices.Contains(owners, s.Owner) {
			owners = append(owners, s.Owner)
		}
		return nil
	})
	slices.Sort(owners)
	l.Owner, l.Cursor = strings.Join(owners, ", "), eventstore.PositionAt(max(lowest, 0))
	return err
}

const notStarted = "not started"

// checkInstalled returns a [*NotInstalledError] if an outbox table is missing.
func (r *Relay) checkInstalled(ctx context.Context, db *pgxpool.Pool) error {
	switch missing, err := pgsql.MissingTable(ctx, db, r.ref.Store, "consumers", "outbox_tails", "subscribers"); {
	case err != nil:
		return fmt.Errorf("outbox: check the tables: %w", err)
	case missing != "":
		return &NotInstalledError{Schema: r.ref.Store, Missing: "table " + missing}
	}
	return nil
}

// lagSQL finds the first unpublished message of each partition through the partition index. An outbox row can cover
// several positions, but never crosses a multiple of 4,096, so the search starts at the last such multiple before the
// checkpoint. The query is planned on every call, with its values. It uses BETWEEN instead of = so that the planner
// does not choose the primary key, which it would scan in full for each empty partition.
const lagSQL = `
SELECT coalesce(c.state, 'not started'), coalesce(c.reason, ''), s.segment, f.lo, f.hi,
       CASE WHEN s.expires_at > clock_timestamp() THEN s.owner ELSE '' END, f.floor,
       coalesce((SELECT max(greatest(extract(epoch FROM clock_timestamp() - m.recorded_at), 0))
                   FROM generate_series(f.lo, f.hi) AS p(n),
                        LATERAL (SELECT o.recorded_at FROM {schema}.outbox o
                                  WHERE o.partition BETWEEN p.n AND p.n AND o.first_position >= (f.floor >> 12) << 12 AND o.last_position > f.floor
                                  ORDER BY o.partition, o.first_position LIMIT 1) m), 0)::double precision
  FROM (SELECT $1::text AS consumer, $2::int AS version) r
  LEFT JOIN {schema}.consumers c ON c.consumer = r.consumer AND c.version = r.version
  LEFT JOIN {schema}.segments s ON s.consumer = r.consumer AND s.version = r.version
  CROSS JOIN {schema}.store x
  CROSS JOIN LATERAL (SELECT coalesce(s.floor, 0) AS floor, coalesce(s.first_partition, 0) AS lo, coalesce(s.last_partition, x.partitions - 1) AS hi) f
 ORDER BY s.segment`
