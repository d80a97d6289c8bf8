package viewcheck

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Worker runs the checks of one view.
type Worker struct {
	Pool   *service.Pool
	Source consumer.Source
	// CustomSource is set if the user has implemented Source. It may then hide or change events of the log.
	CustomSource bool

	Build versions.Build
	Types []string
	Keys  Keys
	Table Table
	// NewRows returns an empty set of rows. All sets use the same hash function.
	NewRows func() Rows
	// NewPart returns a Part without keys for the hashes that are at least from and less than to.
	NewPart func(from, to uint64, memory int) Part
	// Memory is the approximate limit in bytes for folded rows.
	Memory int
}

// Rows holds recomputed rows for a selection of keys. It hides a view's Go types.
type Rows interface {
	// SelectHashes selects the keys whose hash is at least from and less than to, and forgets other rows.
	SelectHashes(from, to uint64)
	Fold(events []eventstore.RecordedEvent) error
	Len() int
	// Encode passes at most size rows at a time to f, as one array per column.
	Encode(size int, f func(columns []any) error) error
	// Extra reads stored keys, each followed by its text. It reports those that are selected and have no row.
	Extra(keys pgx.Rows, report func(key string)) error
}

// Hashes is the number of hash values of keys.
const Hashes uint64 = 1 << 32

// Report is the result of a verification. Package projection/admin describes the fields.
type Report struct {
	Position, Rows, Different int64
	Differences               []Difference
}

// Difference is one key of a [Report].
type Difference struct {
	Key, Kind string
	Columns   []string
}

const maxDifferences = 1000

func (r *Report) add(d Difference) {
	if r.Different++; len(r.Differences) < maxDifferences {
		r.Differences = append(r.Differences, d)
	}
}

func (r Report) json() string {
	data, _ := json.Marshal(r) // numbers and strings cannot fail
	return string(data)
}

// settingsSQL makes the text of a key the same everywhere.
const settingsSQL = `
SELECT set_config('TimeZone', 'UTC', true), set_config('DateStyle', 'ISO', true), ` + pgsql.NoJITSQL

// verify compares rows and checkpoints of one snapshot with the events. If the rows do not fit into memory, it reads
// the events once for each range of key hashes.
func (c *check) verify(ctx context.Context) (report Report, err error) {
	conn, err := c.Pool.Acquire(ctx)
	if err != nil {
		return report, err
	}
	defer conn.Release()
	err = pgx.BeginTxFunc(ctx, conn, pgsql.SnapshotTx(), func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, settingsSQL); err != nil {
			return err
		}
		a, err := c.readApplied(ctx, tx)
		if err != nil {
			return err
		}
		c.total.Store(a.end)
		report.Position = a.end
		var rowBytes int
		if err := tx.QueryRow(ctx, c.Table.sizeSQL()).Scan(&report.Rows, &rowBytes); err != nil {
			return err
		}
		const rowOverhead = 100 // of a map entry and its allocations
		maxRows := max(c.Memory/(2*rowBytes+rowOverhead), 1)
		width := Hashes/uint64(report.Rows/int64(maxRows)+1) + 1
		for from := uint64(0); from < Hashes; from += width {
			rows := c.NewRows()
			width = min(width, Hashes-from)
			rows.SelectHashes(from, from+width)
			err := c.eachPage(ctx, tx, nil, a, 0, a.end, func(page eventstore.Page) error {
				if err := rows.Fold(page.Events); err != nil {
					return foldError{err}
				}
				for rows.Len() > maxRows+maxRows/8 && width > 1 { // the table may lack rows
					width /= 2
					rows.SelectHashes(from, from+width)
				}
				done := (float64(from)*float64(a.end) + float64(width)*float64(min(page.Through.Ordinal(), a.end))) / float64(Hashes)
				c.done.Store(max(c.done.Load(), int64(done)))
				return nil
			})
			if err == nil {
				err = c.compare(ctx, tx, rows, rowBytes, &report)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	slices.SortFunc(report.Differences, func(a, b Difference) int { return strings.Compare(a.Key, b.Key) })
	return report, err
}

// compare lets PostgreSQL compare the values, so that equal documents and numbers may differ in their text.
func (c *check) compare(ctx context.Context, db pgsql.DB, rows Rows, rowBytes int, report *Report) error {
	sql := c.Table.compareSQL()
	err := rows.Encode(min(pagesize.Bytes/(rowBytes+1)+1, 5000), func(columns []any) error {
		var key string
		var missing bool
		var changed []bool
		different, _ := db.Query(ctx, sql, columns...)
		_, err := pgx.ForEachRow(different, []any{&key, &missing, &changed}, func() error {
			d := Difference{Key: key, Kind: "missing"}
			for i, column := range c.Table.Values {
				if !missing && changed[i] {
					d.Kind, d.Columns = "changed", append(d.Columns, column.Name)
				}
			}
			report.add(d)
			return nil
		})
		return err
	})
	if err != nil {
		return err
	}
	keys, _ := db.Query(ctx, c.Table.keysSQL())
	return rows.Extra(keys, func(key string) { report.add(Difference{Key: key, Kind: "extra"}) })
}
