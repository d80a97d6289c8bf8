// Package appendsql builds the statement that inserts the events and outbox rows of one append, and its arguments.
// Package postgres takes the locks, sends the statement and interprets the result. A [Group] combines several appends.
package appendsql

import (
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Statements holds the variants of the append for one schema.
type Statements struct {
	existing, create, small, many variants
	group                         groupStatements
}

// variants holds one statement for each way to publish: nothing, all events on one topic, runs of events, or mapped
// messages too.
type variants struct{ plain, whole, runs, mapped string }

func New(schema string) Statements {
	x := func(sql string) string { return pgsql.Expand(sql, schema) }
	return Statements{
		existing: variants{x(appendExistingSQL), x(appendExistingWholeSQL), x(appendExistingRunsSQL), x(appendExistingMappedSQL)},
		create:   variants{x(appendNewSQL), x(appendNewWholeSQL), x(appendNewRunsSQL), x(appendNewMappedSQL)},
		small:    variants{plain: x(appendSmallSQL), whole: x(appendSmallWholeSQL)},
		many:     variants{plain: x(appendManySQL), runs: x(appendManyRunsSQL), mapped: x(appendManyMappedSQL)},
		group:    newGroupStatements(schema),
	}
}

// Rows collects the events and outbox rows of one append.
type Rows struct {
	events columns
	runs   runs
	mapped columns  // messages made by Route.Map
	topics []string // one per mapped message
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

// Mapped returns the number of mapped messages. Each takes a position in the log.
func (r *Rows) Mapped() int { return len(r.topics) }

// One returns the statement and arguments for an append to one stream at an exact version. r must hold an event. A nil
// time selects the database's clock. The partition and its key apply to a new stream.
func (s *Statements) One(r *Rows, at *time.Time, expected eventstore.Version, partition int32, key string) (string, []any) {
	v, head := &s.existing, []any{int64(expected)}
	if expected == 0 {
		v, head = &s.create, []any{partition, key}
	}
	n, runs := len(r.events.ids), &r.runs
	sql, args := v.plain, r.events.compact([]any{r.events.streams[0], n, at})
	switch {
	case r.Mapped() > 0:
		sql, args = v.mapped, r.mapped.compact(append(args, runs.topics, runs.first, runs.last, r.topics))
	case r.oneRun():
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
	for i, w := range writes {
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
	args := r.events.full([]any{streams, kinds, expected, counts, partitions, keys, at, r.events.streams, r.events.offsets})
	if len(r.runs.topics) == 0 && r.Mapped() == 0 {
		return s.many.plain, args
	}
	args = append(args, r.runs.streams, r.runs.topics, r.runs.first, r.runs.last)
	if r.Mapped() == 0 {
		return s.many.runs, args
	}
	return s.many.mapped, r.mapped.full(append(args, r.mapped.streams, r.topics))
}
