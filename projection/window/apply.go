package window

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/projection/internal/mapping"
)

// These limits bound memory, however many windows are open or fire.
const (
	chunkRows = 20_000   // rows folded at once
	bulkBytes = 16 << 20 // payloads of one bulk transaction
)

// applier writes the tables of one build. It caches no state, so retries, crashes and takeovers need no special care.
type applier[S any] struct {
	*View[S]
	callsOnFire     bool
	rowSQL, lateSQL *mapping.Table
	clockTable      string
	load, mark, due string
}

// bind returns the applier of one build. Only the active build calls OnFire. An inactive build never gets ahead of the
// active one, so no call is missed.
func (v *View[S]) bind(schema string, active bool) *applier[S] {
	rows, load := v.rows.in(schema), loadFixedSQL
	if v.spec.sessions {
		load = loadSessionsSQL
	}
	return &applier[S]{
		View: v, callsOnFire: active && v.spec.OnFire != nil, rowSQL: rows, lateSQL: v.late.in(schema), clockTable: pgsql.Quote(schema, clockTable),
		load: expand(load, rows), mark: expand(markSQL, rows), due: expand(dueSQL, rows),
	}
}

// Relaxed implements [consumer.Applier].
func (a *applier[S]) Relaxed() bool { return a.spec.OnFire == nil }

// Plan implements [consumer.Applier].
func (a *applier[S]) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	items, err := a.spec.decode(make([]item[S], 0, len(events)), events)
	return &plan[S]{applier: a, items: items}, err
}

// plan applies items in chunks. A chunk ends after a flush, or when it could touch chunkRows rows.
type plan[S any] struct {
	*applier[S]
	items  []item[S] // not yet applied
	chunk  []item[S] // a prefix of items
	clock  clock
	stored []Row[S]

	unfinished bool // see fireAhead
}

// Load implements [consumer.Plan]. It reads nothing: Apply does, so that it can distinguish a missing grant from a
// failing event.
func (p *plan[S]) Load(*pgx.Batch) {}

// loadChunk selects the next chunk, and sends b together with the reads for it.
func (p *plan[S]) loadChunk(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	p.chunk = p.items[:min(len(p.items), chunkRows/p.spec.perEvent)]
	if i := slices.IndexFunc(p.chunk, func(it item[S]) bool { return it.flush }); i >= 0 {
		p.chunk = p.chunk[:i+1]
	}
	if !p.Relaxed() { // otherwise the worker has set these
		b.Queue(useIndexesSQL)
	}
	b.Queue("SELECT coalesce((SELECT state FROM " + p.clockTable + " WHERE one), '{}')").QueryRow(func(row pgx.Row) error { return row.Scan(&p.clock) })
	keys, times := p.spec.probes(p.chunk)
	b.Queue(p.load, keys, times).Query(p.rows.into(&p.stored))
	err := send(ctx, tx, b)
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) { // no event is at fault
		return consumer.Stop(fmt.Errorf("window: %s is missing or not granted to this role: grant USAGE on its schema and "+
			"SELECT, INSERT, UPDATE, DELETE on all tables there; if it was dropped, raise Version: %w", p.rowSQL.Quoted, err))
	}
	return err
}

// Apply implements [consumer.Plan].
func (p *plan[S]) Apply(ctx context.Context, tx pgx.Tx, last *pgx.Batch) error {
	b := &pgx.Batch{}
	for first := true; len(p.items) > 0; p.items, first = p.items[len(p.chunk):], false {
		if err := p.loadChunk(ctx, tx, b); err != nil {
			return err
		}
		if first && p.callsOnFire {
			if err := p.fireAhead(ctx, tx, b); err != nil {
				return err
			}
			if p.unfinished {
				break
			}
		}
		if err := p.applyChunk(ctx, tx, b); err != nil {
			return err
		}
	}
	last.QueuedQueries = append(last.QueuedQueries, b.QueuedQueries...)
	return nil
}

// applyChunk folds the chunk and fires the windows that became due. Its last statements stay queued in b.
func (p *plan[S]) applyChunk(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	var fire func(Row[S]) error
	if p.callsOnFire {
		fire = func(row Row[S]) error { return p.callOnFire(ctx, tx, row) }
	}
	from := time.UnixMicro(p.clock.Watermark)
	changed, err := p.spec.run(&p.clock, p.stored, p.chunk, fire)
	if err != nil {
		return err
	}
	state, err := json.Marshal(p.clock)
	if err := errors.Join(err, p.rows.write(b, p.rowSQL, changed.put, changed.removed), p.late.write(b, p.lateSQL, changed.late, nil)); err != nil {
		return err
	}
	b.Queue("INSERT INTO "+p.clockTable+" (state) VALUES ($1) ON CONFLICT (one) DO UPDATE SET state = excluded.state", string(state))

	to := time.UnixMicro(p.clock.Watermark)
	if p.chunk[len(p.chunk)-1].flush {
		to = endOfTime
	}
	if !to.After(from) {
		return nil
	}
	if p.callsOnFire {
		if err := p.callOnFireForDue(ctx, tx, b, from, to); err != nil {
			return err
		}
	}
	b.Queue(p.mark, from, to)
	return nil
}

// send runs the statements of b and empties it.
func send(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	err := tx.SendBatch(ctx, b).Close()
	*b = pgx.Batch{}
	return err
}

// bulk collects many batches for one transaction, so that a row is written less often.
type bulk[S any] struct {
	plan[S]
	bytes int
}

// Add implements [consumer.Bulk].
func (k *bulk[S]) Add(_ context.Context, _ pgsql.DB, events []eventstore.RecordedEvent) (full bool, err error) {
	for i := range events {
		k.bytes += len(events[i].Data)
	}
	k.items, err = k.spec.decode(k.items, events)
	return len(k.items)*k.spec.perEvent >= chunkRows || k.bytes >= bulkBytes, err
}

// Flush implements [consumer.Bulk].
func (k *bulk[S]) Flush(ctx context.Context, tx pgx.Tx) error {
	b := &pgx.Batch{}
	if err := k.Apply(ctx, tx, b); err != nil {
		return err
	}
	return send(ctx, tx, b)
}
