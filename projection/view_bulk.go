package projection

import (
	"bytes"
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

const (
	// bulkMemory limits the bytes of rows that a view buffers between two commits. Its worker ends the buffer earlier if other
	// views need a part of that, or if the process has little memory.
	bulkMemory = consumer.BulkMemory
	// waitingMemory limits the bytes of the events that wait in all segments of one view.
	waitingMemory = 32 << 20
	// flushRows and flushBytes limit the size of one statement of a flush.
	flushRows, flushBytes = 10_000, 4 << 20
	// waitingStep estimates the bytes of a step that waits, without its payload.
	waitingStep = 600
	// waitFactor is the ratio of the bytes of waiting events to those of the large rows that they may change.
	waitFactor = 8
	// largeRow is the size in bytes above which a row is large.
	largeRow = 4 << 10
)

// bulkFold folds many pages in memory and writes each row once. It implements [consumer.Bulk] for one commit, and is
// unusable after an error.
type bulkFold struct {
	buffer viewPlan // keeps its keys and rows from page to page
	sizes  []int    // estimated bytes, by row
	size   int      // their sum, with direct.streams
	empty  *bool    // whether the table had no rows at the start
	noCopy bool     // row-level security applies to the role, which rules out COPY
	// Each call of fold visits its rows whole. Events therefore wait until their number repays that for the large rows of the
	// last call. Both are estimated bytes.
	waiting, large int
	average        int  // bytes of a folded row, which a waiting one may reach too
	fixedSize      bool // a row needs to be measured only once
	direct         directFolds
}

func (c *compiled) newBulk() *bulkFold {
	return &bulkFold{buffer: viewPlan{c: c}, fixedSize: hasFixedSize(c.stateSlice.Elem()), direct: c.newDirectFolds()}
}

// Add folds events into the buffered rows and reports whether the buffer is full.
func (b *bulkFold) Add(ctx context.Context, db pgsql.DB, events []eventstore.RecordedEvent) (full bool, err error) {
	p := &b.buffer
	if err := p.c.merges.Learn(ctx, db, p.c.build.Store, events); err != nil {
		return false, err
	}
	first, firstStep := len(p.keys), len(p.steps)
	if err := p.addEvents(events); err != nil {
		return false, asFoldError(events, err)
	}
	if err := p.checkKeys(ctx, p.steps[firstStep:]); err != nil {
		return false, err
	}
	if err := b.addRows(ctx, db, p.steps[firstStep:]); err != nil {
		return false, err
	}
	b.waiting += waitingStep * max(len(p.steps)-firstStep, len(events))
	for i := range events {
		b.waiting += 2 * len(events[i].Data) // encoded and decoded
	}
	for i := first; i < len(p.rows) && b.large > 0; i++ {
		b.waiting += max(b.average, wire.HeapSize(p.stateAt(i)))
	}
	if b.waiting >= min(waitFactor*b.large, waitingMemory/max(p.c.build.Segments, 1)) {
		err = b.fold()
	}
	return b.size >= bulkMemory, err
}

// addRows adds and loads the rows of the new keys. An exact view needs the first step of each.
func (b *bulkFold) addRows(ctx context.Context, db pgsql.DB, steps []step) error {
	p, first := &b.buffer, len(b.sizes)
	p.rows = append(p.rows, p.c.newRows(len(p.keys)-first)...)
	b.sizes = append(b.sizes, make([]int, len(p.keys)-first)...)
	if err := b.load(ctx, db, b.part(first, len(p.keys))); err != nil {
		return err
	}
	return asFoldError(p.events, b.restoreStates(ctx, db, steps, first))
}

// restoreStates is [viewPlan.restoreStates] for the rows that a page has added.
func (b *bulkFold) restoreStates(ctx context.Context, db pgsql.DB, steps []step, first int) error {
	batch := &pgx.Batch{}
	if b.buffer.queueDetails(batch); batch.Len() == 0 || first == len(b.buffer.rows) {
		return nil
	}
	if err := db.SendBatch(ctx, batch).Close(); err != nil {
		return err
	}
	return b.buffer.restoreStates(ctx, db, steps, first)
}

// asFoldError adds the position to an error that blames one of events.
func asFoldError(events []eventstore.RecordedEvent, err error) error {
	if failed, ok := errors.AsType[*consumer.EventError](err); ok {
		return &consumer.FoldError{At: events[failed.Index].Position, Err: err}
	}
	return err
}

// fold applies the waiting events.
func (b *bulkFold) fold() error {
	if err := b.buffer.fold(); err != nil {
		return asFoldError(b.buffer.events, err)
	}
	b.endPage()
	return nil
}

// endPage measures the rows that a page has changed, and releases its events. The next page sees the rows as if this one
// had been committed.
func (b *bulkFold) endPage() {
	p := &b.buffer
	b.waiting, b.large = 0, 0
	for i := range p.steps {
		b.measure(p.steps[i].key)
	}
	for _, s := range b.direct.steps {
		b.measure(int(s.row))
	}
	b.average = b.size / max(len(b.sizes), 1)
	clear(p.steps)
	clear(b.direct.steps)
	p.steps = p.steps[:0]
	b.direct.steps = b.direct.steps[:0]
	p.events = nil
}

func (b *bulkFold) measure(at int) {
	p := &b.buffer
	r := &p.rows[at]
	if r.lastEvent == 0 { // an earlier step has the same row
		return
	}
	r.lastEvent = 0
	r.folded = true
	size := b.sizes[at]
	if size == 0 {
		overhead := 3*reflect.TypeFor[rowKey]().Size() + reflect.TypeFor[row]().Size() + p.c.stateSlice.Elem().Size() + 3*reflect.TypeFor[int]().Size()
		r.baseSize = int(overhead) + p.keys[at].heapSize()
	}
	if size == 0 || !b.fixedSize {
		size = r.baseSize + wire.Compact(p.stateAt(at))
		if r.lossy != nil { // it is held in both forms
			size *= 2
		}
	}
	b.size += size - b.sizes[at]
	b.sizes[at] = size
	if size > largeRow {
		b.large += size
	}
}

func (b *bulkFold) Rows() int { return len(b.sizes) }
func (b *bulkFold) Size() int { return b.size + b.waiting }

// part returns a plan for the buffered rows from index from up to index to. The plan shares their memory.
func (b *bulkFold) part(from, to int) *viewPlan {
	return &viewPlan{c: b.buffer.c, keys: b.buffer.keys[from:to], rows: b.buffer.rows[from:to], partial: true, details: b.buffer.details}
}

// load reads the stored rows of p, unless the table was empty at the start.
func (b *bulkFold) load(ctx context.Context, db pgsql.DB, p *viewPlan) (err error) {
	if b.empty == nil {
		if err := db.QueryRow(ctx, "SELECT NOT EXISTS (SELECT FROM "+p.c.table.Quoted+"), row_security_active($1::text)", p.c.table.Quoted).Scan(&b.empty, &b.noCopy); err != nil {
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

// Flush writes the buffered rows. It inserts new rows with COPY and updates stored rows in place, as the table's
// foreign keys and triggers expect.
func (b *bulkFold) Flush(ctx context.Context, tx pgx.Tx) (err error) {
	defer consumer.Recover(&err, "projection: encoding a row of view ", b.buffer.c.view.name)
	if err := b.fold(); err != nil {
		return err
	}
	for from, to := 0, 0; from < len(b.sizes); from = to {
		for size := 0; to < len(b.sizes) && to-from < flushRows && size < flushBytes; to++ {
			size += b.sizes[to]
		}
		p := b.part(from, to)
		if err := p.checkStates(); err != nil {
			return err
		}
		upserts, gone := p.changes()
		inserts := slices.DeleteFunc(slices.Clone(upserts), func(i int) bool { return p.rows[i].stored || b.noCopy })
		batch := &pgx.Batch{}
		batch.Queue(guardSQL)
		if err := p.write(batch, slices.DeleteFunc(upserts, func(i int) bool { return !p.rows[i].stored && !b.noCopy }), gone); err != nil {
			return err
		}
		if err := tx.SendBatch(ctx, batch).Close(); err != nil {
			return err
		}
		if err := p.copyRows(ctx, tx, inserts); err != nil {
			return err
		}
		clear(p.rows) // with their stored forms
	}
	return nil
}

func (p *viewPlan) copyRows(ctx context.Context, tx pgx.Tx, rows []int) error {
	if len(rows) == 0 {
		return nil
	}
	keys, _, err := p.c.table.Keys.Encode(len(rows), func(i int) reflect.Value { return p.keyAt(rows[i]) })
	if err != nil {
		return err
	}
	values, _, err := p.c.table.Values.Encode(len(rows), func(i int) reflect.Value { return p.storedAt(rows[i]) })
	if err != nil {
		return err
	}
	_, err = tx.Conn().PgConn().CopyFrom(ctx, bytes.NewReader(wire.CopyText(append(keys, values...), len(rows))), p.c.table.CopySQL)
	return err
}
