package shapecheck

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

const (
	// windowRows is the number of rows that one query covers. The log is read in windows of this size. If the code has
	// no incompatible change, the check reads only one window.
	windowRows = 1000
	// reportEvery is the number of windows that are read between two progress messages in the log.
	reportEvery = 1000
)

// survey inspects the stored payloads of a scope. It reads all of them if all is set, and otherwise at most windowRows.
// For events, it reads the positions greater than after, and returns the last position that it covered.
func (c Checker) survey(ctx context.Context, s Scope, after int64, suspected []shape.Problem, all bool) (_ *shape.Survey, end int64, err error) {
	survey := s.Survey()
	add := func(e shape.Entry, data []byte, _ int64) {
		plain := personal.Redacted(data)
		survey.Add(e, plain, !bytes.Equal(plain, data))
	}
	names := s.typeNames()
	for _, p := range suspected {
		if p.Change == shape.Removed {
			names = append(names, p.Name)
		}
	}
	if w := c.together[s.Name]; w != nil && after == 0 && len(names) == len(s.Types) {
		return w.survey, w.end, nil
	}
	if s.Kind == shape.Event {
		end, _, err = c.readEvents(ctx, s, names, after, add, func(int, int64) (bool, error) { return all, nil })
		return survey, end, err
	}
	if s.Kind == shape.Result {
		return survey, 0, c.surveyResults(ctx, s, suspected, survey)
	}
	return survey, 0, c.readLive(ctx, s, names, all, add)
}

// lacksHistory reports whether a table partition after a position is missing. A scan must not record such a range as
// covered, because no later check would read the events once they are back.
func (c Checker) lacksHistory(ctx context.Context, after int64) (bool, error) {
	err := eventlog.RequireHistory(ctx, c.DB, c.Schema, after, eventlog.Unbounded)
	if errors.Is(err, eventstore.ErrHistory) {
		return true, nil
	}
	return false, err
}

// surveyResults adds an opaque payload for each changed call whose result the saga has yet to read. The result may not
// exist yet, so only the declared shapes describe it.
func (c Checker) surveyResults(ctx context.Context, s Scope, suspected []shape.Problem, survey *shape.Survey) error {
	for _, e := range s.Entries() {
		if !slices.ContainsFunc(suspected, func(p shape.Problem) bool { return p.Name == e.Name }) {
			continue
		}
		var awaited bool
		if err := c.DB.QueryRow(ctx, pgsql.Expand(awaitedSQL, c.Schema), s.saga, e.Name).Scan(&awaited); err != nil {
			return err
		} else if awaited {
			survey.Add(e, nil, true)
		}
	}
	return nil
}

const awaitedSQL = `
SELECT EXISTS (SELECT FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.type = $2 AND (c.state = 'sent' OR EXISTS (
         SELECT FROM {schema}.saga_inputs i WHERE (i.saga, i.key, i.run, i.kind) = (c.saga, c.key, c.run, 'reply'))))`

// visitor receives a payload, and its position if it is an event.
type visitor func(e shape.Entry, data []byte, position int64)

// readLive streams the saga states or commands that may still be decoded.
func (c Checker) readLive(ctx context.Context, s Scope, names []string, all bool, add visitor) (err error) {
	limit := windowRows / 2 // half for the oldest rows, half for the newest
	if all {
		limit = math.MaxInt32
	}
	if all && s.Kind == shape.Command && len(names) > 0 { // each type takes three statements
		if possible, err := mayHaveCommands(ctx, c.DB, c.Schema); err != nil || !possible {
			return err
		}
	}
	for _, name := range names {
		each := func(p Payload) error {
			add(shape.Entry{Name: name, Version: p.Version, ContentType: p.ContentType}, p.Data, 0)
			return nil
		}
		if s.Kind == shape.State {
			err = readOldestAndNewest(ctx, c.DB, c.Schema, statesSQL, each, limit, s.saga, s.sagaVersion)
		} else {
			err = LiveCommands(ctx, c.DB, c.Schema, name, limit, each)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// readEvents passes the scope's events to add, and returns the last position that it covered. After every windowRows
// events of the log, it calls more to decide whether to continue.
func (c Checker) readEvents(
	ctx context.Context, s Scope, names []string, after int64, add visitor, more func(windows int, end int64) (bool, error),
) (_ int64, complete bool, _ error) {
	log := eventlog.Reader{DB: c.DB, Schema: c.Schema, Mode: pgx.QueryExecModeExec}
	for page := 1; ; page++ {
		end, count, err := log.Step(ctx, after, eventlog.Unbounded, windowRows)
		if err != nil || count == 0 {
			return after, true, err
		}
		q := eventlog.Query{After: after, Through: end, Where: inScopeSQL, Args: []any{s.category, names}, Limit: math.MaxInt}
		err = eachEvent(log.Rows(ctx, eventColumns, q), add)
		if after = end; err != nil || count < windowRows {
			return after, true, err
		}
		if again, err := more(page, after); err != nil || !again {
			return after, false, err
		}
		if page%reportEvery == 0 {
			c.Logger.Info("daybook: checking stored events against the code", "scope", s.Name, "position", after)
		}
	}
}

func eachEvent(rows pgx.Rows, add visitor) error {
	var e shape.Entry
	var data []byte
	var position int64
	_, err := pgx.ForEachRow(rows, []any{&position, &e.Name, &e.Version, &e.ContentType, &data}, func() error {
		add(e, data, position)
		return nil
	})
	return err
}

const (
	eventColumns = `e.position, e.type, e.schema_version, e.content_type, e.data`
	inScopeSQL   = `CASE WHEN $1::text = '' THEN e.type = ANY ($2::text[]) ELSE split_part(e.stream_id, '-', 1) = $1 END`
)
