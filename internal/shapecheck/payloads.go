package shapecheck

import (
	"bytes"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/personal"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/shape"
	"github.com/daybook-go/daybook/internal/stored/live"
)

const (
	// window is the number of rows that one statement covers, and all that a check of compatible code reads.
	window = 1000
	// reportEvery is the number of windows between two progress messages.
	reportEvery = 1000
)

// survey reads one window of the scope's payloads, or all of them. Events are read from after to the returned end.
func (c Checker) survey(ctx context.Context, s Scope, after int64, suspected []shape.Problem, all bool) (_ *shape.Survey, end int64, err error) {
	survey := s.Survey()
	add := func(e shape.Entry, data []byte) error {
		plain := personal.Redacted(data)
		survey.Add(e, plain, !bytes.Equal(plain, data))
		return nil
	}
	names := slices.Sorted(maps.Keys(s.Types))
	for _, p := range suspected {
		if p.Change == shape.Removed {
			names = append(names, p.Name)
		}
	}
	if s.Kind == shape.Event {
		end, err = c.readEvents(ctx, s, names, after, all, add)
		return survey, end, err
	}
	limit := window / 2 // applies to the oldest and to the newest rows
	if all {
		limit = math.MaxInt32
	}
	for _, name := range names {
		each := func(p live.Payload) error {
			return add(shape.Entry{Name: name, Version: p.Version, ContentType: p.ContentType}, p.Data)
		}
		if s.Kind == shape.State {
			err = live.States(ctx, c.DB, c.Schema, s.saga, s.sagaVersion, limit, each)
		} else {
			err = live.Commands(ctx, c.DB, c.Schema, name, limit, each)
		}
		if err != nil {
			return nil, 0, err
		}
	}
	return survey, 0, nil
}

// readEvents streams the scope's events, and returns the position that it has reached.
func (c Checker) readEvents(ctx context.Context, s Scope, names []string, after int64, all bool, add func(shape.Entry, []byte) error) (int64, error) {
	for page := 1; ; page++ {
		var end, count int64
		if err := c.DB.QueryRow(ctx, pgsql.Expand(windowSQL, c.Schema), pgx.QueryExecModeExec, after, window).Scan(&end, &count); err != nil || count == 0 {
			return after, err
		}
		var e shape.Entry
		var data []byte
		rows, _ := c.DB.Query(ctx, pgsql.Expand(eventsSQL, c.Schema), pgx.QueryExecModeExec, after, end, s.category, names) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&e.Name, &e.Version, &e.ContentType, &data}, func() error { return add(e, data) })
		if after = end; err != nil || !all || count < window {
			return after, err
		}
		if page%reportEvery == 0 {
			c.Logger.Info("daybook: checking stored events against the code", "scope", s.Name, "position", after)
		}
	}
}

// These statements are not prepared, so that their plans lock only the table partitions in range.
const (
	windowSQL = `
SELECT coalesce(max(w.position), 0), count(*)
  FROM (SELECT e.position FROM {schema}.events e WHERE e.position > $1::bigint ORDER BY e.position LIMIT $2) w`

	eventsSQL = `
SELECT e.type, e.schema_version, e.content_type, e.data FROM {schema}.events e
 WHERE e.position > $1::bigint AND e.position <= $2::bigint
   AND CASE WHEN $3::text = '' THEN e.type = ANY ($4::text[]) ELSE split_part(e.stream_id, '-', 1) = $3 END`
)
