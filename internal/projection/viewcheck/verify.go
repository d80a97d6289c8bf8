package viewcheck

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Worker runs the checks of one view.
type Worker struct {
	Pool *service.Pool
	// Source is nil in a [Rehearsal], which reads the log in its own snapshot.
	Source consumer.Source

	Build versions.Build
	Types []string
	Keys  Keys
	Table Table
	// Merges is the guard that the folds of the rows ask.
	Merges *MergeGuard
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
	// TrackOrder makes Fold note the unordered rows. Those have events of several partition keys, and mayBeLate accepts
	// one of these keys.
	TrackOrder(mayBeLate func(partitionKey string) bool)
	// Encode passes at most size rows at a time to f.
	Encode(size int, f func(Chunk) error) error
	// Extra reads stored keys, each followed by its text. It reports those that are selected and have no row.
	Extra(keys pgx.Rows, report func(key string, unordered bool)) error
}

// Chunk is a part of [Rows].
type Chunk struct {
	// Columns has one array per column.
	Columns []any
	// Unordered reports whether row i is unordered; see Rows.TrackOrder.
	Unordered func(i int) bool
	// ReadDifferently returns those of the rows whose stored form does not decode to the same value.
	ReadDifferently func(ctx context.Context, tx pgx.Tx, rows []int) ([]int, error)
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

// The kinds of a [Difference].
const (
	changedRow = "changed"
	missingRow = "missing"
	extraRow   = "extra"
)

const maxDifferences = 1000

func (r *Report) sort() {
	slices.SortFunc(r.Differences, func(a, b Difference) int { return strings.Compare(a.Key, b.Key) })
}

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

// verify compares rows and checkpoints of one snapshot with the events.
func (c *check) verify(ctx context.Context) (report Report, err error) {
	conn, err := c.Pool.Acquire(ctx)
	if err != nil {
		return report, err
	}
	defer conn.Release()
	err = pgx.BeginTxFunc(ctx, conn, snapshotOf(c.Build), func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, settingsSQL); err != nil {
			return err
		}
		a, err := c.readApplied(ctx, tx)
		if err != nil {
			return err
		}
		c.total.Store(a.end)
		report.Position = a.end
		report.Rows, err = comparison{
			Worker:   c.Worker,
			applied:  a,
			found:    func(d Difference, _ bool) { report.add(d) },
			progress: func(done float64) { c.done.Store(max(c.done.Load(), int64(done*float64(a.end)))) },
		}.run(ctx, tx)
		return err
	})
	report.sort()
	return report, err
}

// comparison compares a view's table with a replay of the events that it has applied.
type comparison struct {
	Worker
	applied applied
	streams *eventlog.Selection // nil for all
	// found receives each row that differs. unordered is as in [Chunk].
	found    func(d Difference, unordered bool)
	progress func(done float64)
	seen     func([]eventstore.RecordedEvent) // may be nil

	foldsOnly bool                           // there is no table with the same key
	mayBeLate func(partitionKey string) bool // see Rows.TrackOrder; may be nil
	// decodesDocuments makes two documents equal if the code reads the same value from both, as after it has gained a field.
	decodesDocuments bool
}

// run returns the number of stored rows, or with foldsOnly that of the folded ones. If the rows do not fit into memory,
// it reads the events once for each range of key hashes.
func (c comparison) run(ctx context.Context, tx pgx.Tx) (count int64, _ error) {
	rowBytes := 200
	if !c.foldsOnly {
		if err := tx.QueryRow(ctx, c.Table.sizeSQL(), c.Table.selectedArgs()...).Scan(&count, &rowBytes); err != nil {
			return 0, err
		}
	}
	rowOverhead := 100 // of a map entry and its allocations
	if c.mayBeLate != nil {
		rowOverhead *= 2
	}
	maxRows := max(c.Memory/(2*rowBytes+rowOverhead), 1)
	width := Hashes/uint64(count/int64(maxRows)+1) + 1
	end := c.applied.end
	for from := uint64(0); from < Hashes; from += width {
		rows := c.NewRows()
		if c.mayBeLate != nil {
			rows.TrackOrder(c.mayBeLate)
		}
		width = min(width, Hashes-from)
		rows.SelectHashes(from, from+width)
		err := c.eachPage(ctx, tx, c.streams, c.applied, 0, end, func(page protocol.Page) error {
			if c.seen != nil {
				c.seen(page.Events)
			}
			if err := rows.Fold(page.Events); err != nil {
				return foldError{err}
			}
			for rows.Len() > maxRows+maxRows/8 && width > 1 { // the table may lack rows
				width /= 2
				rows.SelectHashes(from, from+width)
			}
			read := float64(min(page.Through.Ordinal(), end)) / float64(end)
			c.progress((float64(from) + float64(width)*read) / float64(Hashes))
			return nil
		})
		if err == nil && c.foldsOnly {
			count += int64(rows.Len())
		} else if err == nil {
			err = c.compare(ctx, tx, rows, rowBytes)
		}
		if err != nil {
			return count, err
		}
	}
	return count, nil
}

func (c comparison) compare(ctx context.Context, tx pgx.Tx, rows Rows, rowBytes int) error {
	err := rows.Encode(min(pagesize.Bytes/(rowBytes+1)+1, 5000), func(chunk Chunk) error { return c.compareChunk(ctx, tx, chunk) })
	if err != nil {
		return err
	}
	keys, _ := tx.Query(ctx, c.Table.keysSQL(), c.Table.selectedArgs()...)
	return rows.Extra(keys, func(key string, unordered bool) { c.found(Difference{Key: key, Kind: extraRow}, unordered) })
}

// compareChunk lets PostgreSQL compare the values, so that equal documents and numbers may differ in their text.
func (c comparison) compareChunk(ctx context.Context, tx pgx.Tx, chunk Chunk) error {
	var n int
	var key string
	var missing bool
	var changed []bool
	doubtful := map[int]Difference{} // by index; only documents differ
	different, _ := tx.Query(ctx, c.Table.compareSQL(), chunk.Columns...)
	_, err := pgx.ForEachRow(different, []any{&n, &key, &missing, &changed}, func() error {
		d := Difference{Key: key, Kind: missingRow}
		onlyDocuments := !missing
		for i, column := range c.Table.Values {
			if !missing && changed[i] {
				d.Kind = changedRow
				d.Columns = append(d.Columns, column.Name)
				onlyDocuments = onlyDocuments && column.IsDocument()
			}
		}
		if onlyDocuments && (c.decodesDocuments || c.Table.KeepsEmpty()) {
			doubtful[n-1] = d
		} else {
			c.found(d, chunk.Unordered(n-1))
		}
		return nil
	})
	if err != nil || len(doubtful) == 0 {
		return err
	}
	indexes, err := chunk.ReadDifferently(ctx, tx, slices.Sorted(maps.Keys(doubtful)))
	for _, i := range indexes {
		c.found(doubtful[i], chunk.Unordered(i))
	}
	return err
}
