package browse

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// An instance stores the position of its start event, but no index has it. A search therefore collects candidates, and
// keeps those whose start event belongs to one of its streams. The sagas of a store share these limits.
const (
	maxEventLookups = 10_000 // event IDs that are tried as instance keys
	maxExamined     = 10_000 // open instances, and again ended ones
	minShare        = 50     // of either limit, for each saga and stream
	// earlyEnds is the number of instances that are examined although they ended before the time of the first event,
	// because that time can come from another clock.
	earlyEnds = 200
)

// StartEvent is the event that has started a run.
type StartEvent struct {
	Stream  string `json:"stream"`
	Version int64  `json:"version"`
	Type    string `json:"type"`
}

// Started finds the instances of one saga that the events of the streams with a key have started.
func (r Reader) Started(ctx context.Context, saga string, q SearchQuery) (Matches, error) {
	m, err := r.findStreams(ctx, q)
	if err != nil {
		return m, err
	}
	if m.Scope.Next != "" {
		m.addGap("The search stopped after tenant %s.", m.Scope.Next)
	}
	if err := r.addStarted(ctx, &m, []string{saga}, 0); err != nil {
		return m, err
	}
	err = r.describeSagas(ctx, &m)
	return m, err
}

// startClues is what the events of some streams say about the instances that they may have started.
type startClues struct {
	streams   []string
	keys      []string // of instances
	commands  []string // that may have caused the events
	positions []int64
	since     time.Time // the earliest time of the events
	near      int64     // the position of the event whose instances are preferred
	partial   bool      // a stream has further events
}

// readClues reads up to limit events of each stream of m. They surround a version, or are the last if that is 0.
func (r Reader) readClues(ctx context.Context, m *Matches, version, limit int64) (c startClues, err error) {
	var firsts, lasts []int64
	for _, s := range m.Streams {
		last := min(s.Version, max(limit, cmp.Or(version, s.Version)+limit/2))
		if s.Version > limit && !s.EventsRemoved() {
			c.partial = true
			m.addGap("%s is long, so its sagas were looked up for versions %d to %d. Select another version of the stream for the others.", s.ID, last-limit+1, last)
		}
		c.streams = append(c.streams, s.ID)
		c.keys = append(c.keys, keysOf(s)...)
		firsts = append(firsts, last-limit+1)
		lasts = append(lasts, last)
	}
	var e Event
	rows := r.query(ctx, cluesSQL, c.streams, firsts, lasts)
	var position int64
	_, err = pgx.ForEachRow(rows, []any{&position, &e.Version, &e.ID, &e.Owner, &e.CausationID, &e.RecordedAt}, func() error {
		c.positions = append(c.positions, position)
		c.keys = append(c.keys, tenancy.Prefix(e.Owner, e.ID.String()))
		if command, err := uuid.Parse(e.CausationID); err == nil {
			c.commands = append(c.commands, command.String())
		}
		if c.since.IsZero() || e.RecordedAt.Before(c.since) {
			c.since = e.RecordedAt
		}
		if version == 0 || e.Version <= version {
			c.near = max(c.near, position)
		}
		return nil
	})
	return c, wrap("events", err)
}

// addStarted adds the runs of the named sagas that the streams of m have started, and notes what it may have missed.
func (r Reader) addStarted(ctx context.Context, m *Matches, sagas []string, version int64) error {
	if len(sagas) == 0 || len(m.Streams) == 0 {
		return nil
	}
	c, err := r.readClues(ctx, m, version, int64(max(maxEventLookups/len(sagas)/len(m.Streams), minShare)))
	if err != nil || len(c.positions) == 0 {
		return err
	}
	share := max(maxExamined/len(sagas), minShare)
	found, err := collect[Saga]("sagas", r.query(ctx, startedSQL, sagas, c.since, share,
		distinct(c.keys), distinct(c.commands), c.partial, c.streams, c.positions, c.near, maxMatches+1, earlyEnds))
	if err != nil {
		return err
	}
	if len(found) > maxMatches {
		found = found[:maxMatches]
		m.addGap("More than %d sagas were started. The stuck ones are listed, and those nearest to the selected or last event.", maxMatches)
	}
	for _, s := range found {
		if !slices.ContainsFunc(m.Sagas, s.isRun) {
			m.Sagas = append(m.Sagas, s)
		}
	}
	crowded, err := pgx.CollectRows(r.query(ctx, crowdedSQL, sagas, c.since, share), pgx.RowTo[string])
	if len(crowded) > 0 {
		m.addGap("Not all instances of %s were examined. One with a key of its own (StartOnKey) may be missing: search for that key.", strings.Join(crowded, ", "))
	}
	return wrap("sagas", err)
}

// describeSagas adds the start events to the sagas of m, and sorts by them. Stuck and paused sagas come first.
func (r Reader) describeSagas(ctx context.Context, m *Matches) error {
	if len(m.Sagas) == 0 {
		return nil
	}
	var names, keys []string
	var runs []int
	for _, s := range m.Sagas {
		names = append(names, s.Name)
		keys = append(keys, s.Key)
		runs = append(runs, s.Run)
	}
	starts, err := collect[StartEvent]("the start events of sagas", r.query(ctx, startsSQL, names, keys, runs))
	if err != nil {
		return err
	}
	for i, start := range starts {
		m.Sagas[i].Start = start
	}
	err = r.summarize(ctx, m.Sagas)
	rank := map[string]int{"stuck": -2, "paused": -1}
	slices.SortStableFunc(m.Sagas, func(a, b Saga) int {
		return cmp.Or(cmp.Compare(rank[a.State], rank[b.State]), cmp.Compare(a.Start.Stream, b.Start.Stream), cmp.Compare(a.Start.Version, b.Start.Version))
	})
	return err
}

func (s Saga) isRun(other Saga) bool {
	return s.Name == other.Name && s.Key == other.Key && s.Run == other.Run
}

func (m *Matches) addGap(format string, args ...any) {
	m.Gaps = append(m.Gaps, fmt.Sprintf(format, args...))
}

const (
	candidatesSQL = `SELECT saga, key, run, began, stuck FROM {schema}.sagas WHERE saga = n.saga`
	// An instance cannot end before its start event, so those that ended soon after $2 are the likeliest.
	openSQL  = candidatesSQL + ` AND ended_at IS NULL ORDER BY state DESC, changed_at DESC`
	endedSQL = candidatesSQL + ` AND ended_at >= $2 ORDER BY ended_at`

	crowdedSQL = `
SELECT n.saga FROM unnest($1::text[]) n(saga)
 WHERE EXISTS ((` + openSQL + ` OFFSET $3 LIMIT 1) UNION ALL (` + endedSQL + ` OFFSET $3 LIMIT 1)) ORDER BY 1`
)

var (
	startsSQL = `
SELECT coalesce(e.stream_id, ''), coalesce(e.version, 0), coalesce(e.type, '')
  FROM unnest($1::text[], $2::text[], $3::int[]) WITH ORDINALITY c(saga, key, run, nth)
  LEFT JOIN ` + commandSaga + ` ON true
  LEFT JOIN LATERAL ` + eventlog.AtSQL("e.stream_id, e.version, e.type", "s.began") + ` e ON true
 ORDER BY c.nth`

	cluesSQL = `
SELECT e.* FROM unnest($1::text[], $2::bigint[], $3::bigint[]) w(stream, first, last), LATERAL (
  SELECT position, version, id, CASE WHEN ` + tenantsql.HasTenantsSQL + ` THEN tenant ELSE '' END, causation_id, recorded_at
    FROM ` + eventlog.OfStreamSQL("e.*", "w.stream") + ` e WHERE e.version BETWEEN w.first AND w.last OFFSET 0) e`

	// In startedSQL, the positions $8 are all events of the streams $7, unless $6 is true.
	startedSQL = `
SELECT ` + sagaColumns + ` FROM (
  SELECT DISTINCT c.saga, c.key, c.run, c.stuck = '' AS moves, abs(c.began - $9::bigint) AS distance FROM (
    SELECT c.* FROM unnest($1::text[]) n(saga), LATERAL (
      (` + openSQL + ` LIMIT $3)
      UNION ALL (` + endedSQL + ` LIMIT $3)
      UNION ALL (` + candidatesSQL + ` AND ended_at < $2 ORDER BY ended_at DESC LIMIT $11)
      UNION ALL (` + candidatesSQL + ` AND stuck <> '' ORDER BY stuck_since DESC LIMIT $3)
      UNION ALL SELECT c.* FROM unnest($4::text[]) k(key), LATERAL (` + candidatesSQL + ` AND key = k.key ORDER BY run DESC LIMIT $3) c) c
    UNION ALL
    SELECT s.saga, s.key, s.run, s.began, s.stuck FROM unnest($5::text[]) u(id),
           LATERAL (SELECT * FROM {schema}.saga_commands WHERE command = u.id::uuid OFFSET 0) c, ` + commandSaga + `
     WHERE c.saga = ANY ($1::text[]) OFFSET 0) c
   WHERE c.began = ANY ($8::bigint[]) OR $6::boolean AND ` + eventlog.AtSQL("e.stream_id", "c.began") + ` = ANY ($7::text[])
   ORDER BY moves, distance LIMIT $10) c, ` + commandSaga + `
 ORDER BY c.moves, c.distance, s.saga`
)
