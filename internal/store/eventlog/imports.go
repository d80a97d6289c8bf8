package eventlog

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Imports tells imported events from appended ones, within a span of the log. An import stores its events unchanged, so
// the table imports lists their positions.
type Imports struct {
	first, last []int64 // the runs of imported positions, in order
	// unlisted holds, by category, the last position that a release without that table has imported. The earlier events
	// of the category may all be imported.
	unlisted map[string]int64
}

// The upper bound on last_position ends the index scan at the run that contains or follows $2.
const importsSQL = `
SELECT array_agg(first_position ORDER BY last_position), array_agg(last_position ORDER BY last_position),
       (SELECT jsonb_object_agg(substr(scope, length('import ') + 1), coalesce(record->'unlisted', record->'position'))
          FROM {schema}.shapes WHERE scope LIKE 'import %')
  FROM {schema}.imports
 WHERE last_position >= $1 AND last_position <= coalesce((SELECT min(last_position) FROM {schema}.imports WHERE last_position >= $2), $2)`

// Load queues the statement that reads the imports of the positions from through to.
func (im *Imports) Load(b *pgx.Batch, schema string, from, to int64) {
	b.Queue(pgsql.Expand(importsSQL, schema), from, to).QueryRow(func(row pgx.Row) error {
		return row.Scan(&im.first, &im.last, &im.unlisted)
	})
}

// Add lists a position as imported. Positions must ascend.
func (im *Imports) Add(position int64) {
	im.first = append(im.first, position)
	im.last = append(im.last, position)
}

// Contains reports whether e was imported.
func (im *Imports) Contains(e *eventstore.RecordedEvent) bool {
	position := e.Position.Ordinal()
	if i, _ := slices.BinarySearch(im.last, position); i < len(im.last) && im.first[i] <= position {
		return true
	}
	through, found := im.unlisted[e.Stream.Category]
	return found && position <= through
}

// IsListedSQL is true if the table imports lists the position that an SQL expression gives.
func IsListedSQL(position string) string {
	return `coalesce((SELECT first_position FROM {schema}.imports WHERE last_position >= ` + position + ` ORDER BY last_position LIMIT 1) <= ` + position + `, false)`
}

// ListImported records positions as imported. Call it in the transaction that uses them.
func ListImported(ctx context.Context, tx pgsql.DB, schema string, positions []int64) error {
	_, err := tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.imports (first_position, last_position)
SELECT min(p), max(p) FROM (SELECT p, p - row_number() OVER (ORDER BY p) AS run FROM unnest($1::bigint[]) AS p) AS x GROUP BY run`, schema),
		pgsql.NotNull(positions))
	return err
}
