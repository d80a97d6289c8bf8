// Package appendsql builds the statement that inserts the events and outbox rows of one append, and its arguments.
// Package postgres takes the locks, sends the statement and interprets the result. A [Group] combines several appends.
//
// Events are published in two ways. A run is a sequence of adjacent events that a topic receives unchanged; its outbox
// row only refers to the events. A mapped message is the result of a route's Map function; its outbox row holds the
// payload.
package appendsql

import (
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Statements holds all append statements for one schema.
type Statements struct {
	existing, create, many variants
	small, smallGroup      smallStatements
	group                  groupStatements
	lone                   loneStatements
	outcome                outcomeStatements
}

// variants holds four versions of a statement, which differ in the outbox rows that they write: none (plain), one run
// with all events (whole), any runs (runs), or runs and mapped messages (mapped).
type variants struct{ plain, whole, runs, mapped string }

// New returns the statements for a schema.
func New(schema string) Statements {
	x := func(sql string) string { return pgsql.Expand(numberParameters(sql), schema) }
	return Statements{
		existing:   variants{x(appendExistingSQL), x(appendExistingWholeSQL), x(appendExistingRunsSQL), x(appendExistingMappedSQL)},
		create:     variants{x(appendNewSQL), x(appendNewWholeSQL), x(appendNewRunsSQL), x(appendNewMappedSQL)},
		small:      newSmallStatements(x(headSmallSQL+plainSmallSQL), x(headSmallSQL+wholeSmallSQL)),
		smallGroup: newSmallStatements(x(headSmallGroupSQL+plainSmallSQL), x(headSmallGroupSQL+wholeSmallSQL)),
		many:       variants{plain: x(appendManySQL), runs: x(appendManyRunsSQL), mapped: x(appendManyMappedSQL)},
		group:      newGroupStatements(schema),
		lone:       loneStatements{x(loneLockSQL), x(loneUnkeyedSQL + loneInsertSQL), x(loneKeyedSQL + loneInsertSQL)},
		outcome:    outcomeStatements{x(storeOutcomeAloneSQL), x(storeOutcomeOneSQL), x(storeOutcomeManySQL)},
	}
}

// Rows collects the events and outbox rows of one append.
type Rows struct {
	events columns
	runs   runs
	mapped columns  // messages made by Route.Map
	topics []string // the topic of each mapped message
}

// Reserve allocates room for n events. Call it before Add.
func (r *Rows) Reserve(n int) { r.events.grow(n) }

// Add adds the events of w and the outbox rows that routes select.
func (r *Rows) Add(w eventstore.Write, routes []eventstore.Route) error {
	stream := w.Stream.String()
	for k, e := range w.Events {
		if err := r.events.add(stream, k, e); err != nil {
			return err
		}
	}
	return r.route(routes, w.Stream, stream, w.Events)
}

// EventIDs returns the IDs of the events in the order in which they were added.
func (r *Rows) EventIDs() []pgtype.UUID { return r.events.ids }

// Mapped returns the number of messages that the routes' Map functions produced. Each takes a position in the log.
func (r *Rows) Mapped() int { return len(r.topics) }

// One returns the statement and arguments for an append to one stream at an exact version. r must hold at least one
// event. If at is nil, the database's clock gives the time. partition and key are used only if the stream is new.
func (s *Statements) One(r *Rows, at *time.Time, w eventstore.Write, partition int32, key string) (string, []any) {
	expected, _ := w.Expected.Exact()
	v, head := &s.existing, []any{int64(expected), Followed(w), w.Follows.Position}
	if expected == 0 {
		v, head = &s.create, []any{partition, key}
	}
	n, runs := len(r.events.ids), &r.runs
	sql, args := v.plain, r.events.appendCompact([]any{r.events.streams[0], n, at})
	switch {
	case r.Mapped() > 0:
		sql, args = v.mapped, r.mapped.appendCompact(append(args, runs.topics, runs.first, runs.last, r.topics))
	case r.isSingleRun():
		sql, args = v.whole, append(args, runs.topics[0])
	case len(runs.topics) > 0:
		sql, args = v.runs, append(args, runs.topics, runs.first, runs.last)
	}
	return sql, append(args, head...)
}

// Many returns the statement and arguments for any append that One does not cover. streams, partitions and keys have
// one element per write.
func (s *Statements) Many(r *Rows, at *time.Time, writes []eventstore.Write, streams []string, partitions []int32, keys []string) (string, []any) {
	kinds, counts, expected := make([]int32, len(writes)), make([]int32, len(writes)), make([]int64, len(writes))
	followed := make([]pgtype.UUID, len(writes))
	positions := make([]int64, len(writes))
	last := make([]pgtype.UUID, len(writes))
	for i, w := range writes {
		followed[i] = Followed(w)
		positions[i] = w.Follows.Position
		if n := len(w.Events); n > 0 {
			last[i] = pgtype.UUID{Bytes: w.Events[n-1].ID, Valid: true}
		}
		counts[i] = int32(len(w.Events))
		switch v, exact := w.Expected.Exact(); {
		case exact:
			expected[i] = int64(v)
		case w.Expected == eventstore.StreamExists:
			kinds[i] = 1
		default:
			kinds[i] = 2
		}
	}
	args := r.events.appendFull([]any{streams, kinds, expected, counts, partitions, keys, at, r.events.streams, r.events.offsets})
	sql := s.many.plain
	if len(r.runs.topics) > 0 || r.Mapped() > 0 {
		sql = s.many.runs
		args = append(args, r.runs.streams, r.runs.topics, r.runs.first, r.runs.last)
	}
	if r.Mapped() > 0 {
		sql = s.many.mapped
		args = r.mapped.appendFull(append(args, r.mapped.streams, r.topics))
	}
	return sql, append(args, followed, positions, last)
}
