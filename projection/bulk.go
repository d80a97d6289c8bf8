package projection

import (
	"bytes"
	"context"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

const (
	// bulkMemory bounds the rows that the segments of one view hold together between two commits.
	bulkMemory = 32 << 20
	// flushRows and flushBytes bound one statement of a flush.
	flushRows, flushBytes = 10_000, 4 << 20
)

// bulkFold folds many pages in memory and writes each row once. It implements [consumer.Bulk] for one commit, and is
// unusable after an error.
type bulkFold[K comparable, S any] struct {
	held  viewPlan[K, S] // keys and rows only
	sizes []int          // by row
	size  int
	empty *bool // whether the table had no rows at the start
}

func (c *compiled[K, S]) newBulk() *bulkFold[K, S] {
	return &bulkFold[K, S]{held: viewPlan[K, S]{c: c, index: map[K]int{}}}
}

// Add folds events, and reports whether it is time to flush.
func (b *bulkFold[K, S]) Add(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (full bool, err error) {
	held := &b.held
	p, err := held.c.checkedPlan(ctx, events)
	if err != nil {
		return false, err
	}
	first := len(held.keys)
	places := make([]int, len(p.keys))
	for i, key := range p.keys {
		at, ok := held.index[key]
		if !ok {
			at = len(held.keys)
			held.index[key] = at
			held.keys, held.rows, b.sizes = append(held.keys, key), append(held.rows, row[S]{}), append(b.sizes, 0)
		}
		places[i] = at
	}
	if err := b.load(ctx, db, b.part(first, len(held.keys))); err != nil {
		return false, err
	}
	for i, at := range places { // the page sees its rows as if the previous one had been committed
		r := &held.rows[at]
		p.rows[i] = row[S]{state: r.state, stored: !r.gone && (r.stored || at < first)}
	}
	if err := p.fold(); err != nil {
		return false, err
	}
	fixed := int(3*reflect.TypeFor[K]().Size() + reflect.TypeFor[row[S]]().Size() + 3*reflect.TypeFor[int]().Size())
	for i, at := range places {
		held.rows[at].state, held.rows[at].gone = p.rows[i].state, p.rows[i].gone
		size := fixed + wire.HeapSize(p.keyAt(i)) + wire.HeapSize(p.stateAt(i))
		b.size, b.sizes[at] = b.size+size-b.sizes[at], size
	}
	return b.size >= bulkMemory/max(held.c.build.Segments, 1), nil
}

// part returns a plan that shares a range of the held rows.
func (b *bulkFold[K, S]) part(from, to int) *viewPlan[K, S] {
	return &viewPlan[K, S]{c: b.held.c, keys: b.held.keys[from:to], rows: b.held.rows[from:to]}
}

func (b *bulkFold[K, S]) load(ctx context.Context, db pgsql.DB, p *viewPlan[K, S]) (err error) {
	if b.empty == nil {
		if err := db.QueryRow(ctx, "SELECT NOT EXISTS (SELECT FROM "+p.c.table.Quoted+")").Scan(&b.empty); err != nil {
			return err
		}
	}
	if *b.empty || len(p.keys) == 0 {
		return nil
	}
	if p.args, _, err = p.c.table.Keys.Args(len(p.keys), p.keyAt); err != nil {
		return err
	}
	batch := &pgx.Batch{}
	batch.Queue(guardSQL)
	p.Load(batch)
	return db.SendBatch(ctx, batch).Close()
}

// Flush copies new rows into the table. Stored rows are updated in place, as foreign keys and triggers on it expect.
func (b *bulkFold[K, S]) Flush(ctx context.Context, tx pgx.Tx) (err error) {
	defer recovered("encoding a row of view "+b.held.c.view.Name, &err)
	for from, to := 0, 0; from < len(b.sizes); from = to {
		for size := 0; to < len(b.sizes) && to-from < flushRows && size < flushBytes; to++ {
			size += b.sizes[to]
		}
		p := b.part(from, to)
		kept, gone := p.changes()
		fresh := slices.DeleteFunc(slices.Clone(kept), func(i int) bool { return p.rows[i].stored })
		batch := &pgx.Batch{}
		batch.Queue(guardSQL)
		if err := p.write(batch, slices.DeleteFunc(kept, func(i int) bool { return !p.rows[i].stored }), gone); err != nil {
			return err
		}
		if err := tx.SendBatch(ctx, batch).Close(); err != nil {
			return err
		}
		if err := p.copyRows(ctx, tx, fresh); err != nil {
			return err
		}
	}
	return nil
}

func (p *viewPlan[K, S]) copyRows(ctx context.Context, tx pgx.Tx, rows []int) error {
	if len(rows) == 0 {
		return nil
	}
	keys, _, err := p.c.table.Keys.Encode(len(rows), func(i int) reflect.Value { return p.keyAt(rows[i]) })
	if err != nil {
		return err
	}
	values, _, err := p.c.table.Values.Encode(len(rows), func(i int) reflect.Value { return p.stateAt(rows[i]) })
	if err != nil {
		return err
	}
	_, err = tx.Conn().PgConn().CopyFrom(ctx, bytes.NewReader(wire.CopyText(append(keys, values...), len(rows))), p.c.table.CopySQL)
	return err
}
