package window

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// These limits bound memory, however many windows are open or fire.
const (
	chunkRows = 20_000   // rows folded at once
	bulkRows  = 50_000   // of one bulk transaction, whose end costs a search for open appends
	bulkBytes = 16 << 20 // payloads of one bulk transaction
	itemBytes = 600      // an estimate for an item with its event, without the payload
)

// applier writes the tables of one build. It caches no state, so retries, crashes and takeovers need no special care.
type applier[S any] struct {
	*View[S]
	statements
	tenantSQL   *statements // replaces statements in a store with tenants
	tenant      string      // the owner of all items, or empty
	callsOnFire bool
	history     int64 // the events up to this position count as moved
	// reads records whether OnFire reads streams or other read models. Erasures then name the window, because a rebuild
	// does not replace what OnFire has written.
	reads      *handlertx.Reads
	background *pgxpool.Pool // nil if the batch's transaction also installs the build
}

// statements holds the SQL of one build.
type statements struct {
	rowSQL, lateSQL                       *mapping.Table
	load, mark, due, loadClock, saveClock string
}

// bind returns the applier of one build. Only the active build calls OnFire. An inactive build never gets ahead of the
// active one, so no call is missed.
func (v *View[S]) bind(schema string, active bool) *applier[S] {
	return &applier[S]{View: v, callsOnFire: active && v.spec.OnFire != nil, statements: v.statements(schema, false), tenantSQL: new(v.statements(schema, true))}
}

func (v *View[S]) statements(schema string, tenants bool) statements {
	rows, load, clock := v.rows.in(schema), loadFixedSQL, pgsql.Quote(schema, clockTable)
	if v.spec.sessions {
		load = loadSessionsSQL
	}
	s := statements{
		rowSQL: rows, lateSQL: v.late.in(schema), load: expand(load, rows, tenants), mark: expand(markSQL, rows, tenants), due: expand(dueSQL, rows, tenants),
		loadClock: "SELECT coalesce((SELECT state FROM " + clock + " WHERE one), '{}')",
		saveClock: "INSERT INTO " + clock + " (state) VALUES ($1) ON CONFLICT (one) DO UPDATE SET state = excluded.state",
	}
	if tenants {
		s.rowSQL, s.lateSQL = s.rowSQL.WithTenants(), s.lateSQL.WithTenants()
		s.loadClock = "SELECT coalesce((SELECT state FROM " + clock + " WHERE tenant = $1), '{}')"
		s.saveClock = "INSERT INTO " + clock + " (state, tenant) VALUES ($1, $2) ON CONFLICT (tenant) DO UPDATE SET state = excluded.state"
	}
	return s
}

// Relaxed implements [consumer.Applier].
func (a *applier[S]) Relaxed() bool { return a.spec.OnFire == nil }

// Plan implements [consumer.Applier].
func (a *applier[S]) Plan(_ context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	items, err := a.spec.decode(make([]item[S], 0, len(events)), replay.Through(events, a.history))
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
	mustFinish bool // the plan cannot commit early, because it is one tenant's part or follows another part
	moved      bool // the items are moved; see [spec.isMoved]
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
	p.queue(b, p.loadClock).QueryRow(func(row pgx.Row) error { return row.Scan(&p.clock) })
	keys, times := p.spec.probes(p.chunk)
	p.queue(b, p.load, keys, times).Query(p.rows.into(&p.stored))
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
	for _, own := range p.split() {
		if err := own.muteArriving(ctx, tx); err != nil {
			return err
		}
		if err := own.applyItems(ctx, tx, b); err != nil {
			return err
		}
		if p.unfinished = own.unfinished; p.unfinished {
			break
		}
	}
	last.QueuedQueries = append(last.QueuedQueries, b.QueuedQueries...)
	return nil
}

// applyItems applies the items of one tenant. Its last statements stay queued in b.
func (p *plan[S]) applyItems(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	for first := true; len(p.items) > 0; p.items, first = p.items[len(p.chunk):], false {
		if err := p.loadChunk(ctx, tx, b); err != nil {
			return err
		}
		if first && p.callsOnFire && !p.mustFinish {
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
	return nil
}

// applyChunk folds the chunk and fires the windows that became due. Its last statements stay queued in b.
func (p *plan[S]) applyChunk(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	var fire func(Row[S]) error
	if p.callsOnFire {
		fire = func(row Row[S]) error { return p.callOnFire(ctx, tx, row) }
	}
	from := time.UnixMicro(p.clock.Watermark)
	listed := len(p.clock.Origins.Listed)
	changed, err := p.spec.run(&p.clock, p.stored, p.chunk, fire)
	if err != nil {
		return err
	}
	err = errors.Join(p.rows.write(b, p.rowSQL, p.tenant, changed.put, changed.removed), p.late.write(b, p.lateSQL, p.tenant, changed.late, nil))
	if err == nil && p.clock.Origins.hasOutgrown(listed) {
		err = p.shortenOrigins(ctx, tx, b, from)
	}
	state, encodeErr := json.Marshal(p.clock)
	if err := errors.Join(err, encodeErr); err != nil {
		return err
	}
	p.queue(b, p.saveClock, string(state))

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
	p.queue(b, p.mark, from, to)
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
	return len(k.items)*k.spec.perEvent >= bulkRows || k.bytes >= bulkBytes, err
}

// Rows implements [consumer.Bulk]. Only Flush finds the rows of the items.
func (*bulk[S]) Rows() int { return 0 }

// Size implements [consumer.Bulk].
func (k *bulk[S]) Size() int { return 2*k.bytes + itemBytes*len(k.items) }

// Flush implements [consumer.Bulk].
func (k *bulk[S]) Flush(ctx context.Context, tx pgx.Tx) error {
	b := &pgx.Batch{}
	if err := k.Apply(ctx, tx, b); err != nil {
		return err
	}
	return send(ctx, tx, b)
}

// A transaction that has enqueued a message holds back the safe head, so fireAhead ends the transaction at these
// limits.
const (
	duePage  = 1000 // also the rows read at once
	fireTime = time.Second
)

// fireAhead fires the windows that the items make due, except those of the items' own keys. The items cannot change
// these rows, so the rows can fire first, in separate transactions. The last statement stays queued in b.
func (p *plan[S]) fireAhead(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	from := time.UnixMicro(p.clock.Watermark)
	to, keys := p.spec.lookAhead(p.clock, p.items)
	if !to.After(from) {
		return nil
	}
	page, err := p.readDue(ctx, tx, b, Row[S]{End: from.Add(time.Microsecond)}, to, keys)
	if err != nil {
		return err
	}
	fired := 0
	for began := time.Now(); fired < len(page) && time.Since(began) < fireTime; fired++ {
		page[fired].markFired()
		if !p.hasEffects(page[fired]) {
			continue
		}
		if err := p.callOnFire(ctx, tx, page[fired]); err != nil {
			return err
		}
	}
	p.unfinished = fired < len(page) || fired == duePage
	return p.rows.write(b, p.rowSQL, p.tenant, page[:fired], nil)
}

// hasEffects reports whether OnFire gets a window that the items make due; see [spec.isMoved].
func (p *plan[S]) hasEffects(row Row[S]) bool {
	return !p.moved || p.clock.Origins.isLive(row.Key, row.Start)
}

// Unfinished implements [consumer.Partial].
func (p *plan[S]) Unfinished() bool { return p.unfinished }

// lookAhead returns the latest window end that items make due, and the keys whose rows they can change.
func (s *spec[S]) lookAhead(c clock, items []item[S]) (due time.Time, keys []string) {
	c.Segments, keys = slices.Clone(c.Segments), []string{}
	flushes := false
	for i := range items {
		it := &items[i]
		if it.fold != nil {
			keys = append(keys, it.key)
		}
		if it.fold != nil || it.advance {
			s.observe(&c, it)
		}
		flushes = flushes || it.flush
	}
	if flushes {
		return endOfTime, keys
	}
	return time.UnixMicro(c.Watermark), keys
}

// readDue sends b and returns the next page of open windows that end by to. except must not be nil.
func (a *applier[S]) readDue(ctx context.Context, tx pgx.Tx, b *pgx.Batch, after Row[S], to time.Time, except []string) (page []Row[S], err error) {
	a.queue(b, a.due, after.End, after.Key, after.Start, to, duePage, except).Query(a.rows.into(&page))
	err = send(ctx, tx, b)
	return page, err
}

// openRows sends b and yields the open windows that end in (from, to].
func (a *applier[S]) openRows(ctx context.Context, tx pgx.Tx, b *pgx.Batch, from, to time.Time) iter.Seq2[Row[S], error] {
	return func(yield func(Row[S], error) bool) {
		for after := (Row[S]{End: from.Add(time.Microsecond)}); ; {
			page, err := a.readDue(ctx, tx, b, after, to, []string{})
			if err != nil {
				yield(after, err)
				return
			}
			for _, after = range page {
				if !yield(after, nil) {
					return
				}
			}
			if len(page) < duePage {
				return
			}
		}
	}
}

// callOnFireForDue sends b and calls OnFire for the open windows that end in (from, to].
func (p *plan[S]) callOnFireForDue(ctx context.Context, tx pgx.Tx, b *pgx.Batch, from, to time.Time) error {
	for row, err := range p.openRows(ctx, tx, b, from, to) {
		if err == nil && p.hasEffects(row) {
			row.markFired()
			err = p.callOnFire(ctx, tx, row)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// shortenOrigins sends b, and makes the clock list the other kind of window if that list is shorter.
func (p *plan[S]) shortenOrigins(ctx context.Context, tx pgx.Tx, b *pgx.Batch, from time.Time) error {
	current := p.clock.Origins
	other := origins{ListsLive: !current.ListsLive}
	for row, err := range p.openRows(ctx, tx, b, from, endOfTime) {
		if err != nil || len(other.Listed) >= len(current.Listed) {
			return err
		}
		other.set(row.Key, row.Start, row.End, current.isLive(row.Key, row.Start))
	}
	p.clock.Origins = other
	return nil
}

// callOnFire calls OnFire with the context and transaction that a handler would get.
func (a *applier[S]) callOnFire(ctx context.Context, tx pgx.Tx, row Row[S]) (err error) {
	defer consumer.Recover(&err, "window: ", "OnFire")
	if err := ctx.Err(); err != nil {
		return err
	}
	tap := handlertx.NewTap(tx)
	session, ctx, guarded := handlertx.Open(tenancy.AsWorker(ctx, a.tenant), tap, "")
	session.Confine(handlertx.Scope{Tenant: a.tenant})
	if err = a.spec.OnFire(ctx, guarded, row); err == nil {
		session.Release()
	}
	if queued, ok := errors.AsType[*consumer.EventError](session.Err()); ok {
		err = queued.Err // the session does not know the event
	}
	if err != nil {
		return fmt.Errorf("window: OnFire: %w", err)
	}
	if err := consumer.CheckOpen(tx); err != nil {
		return err
	}
	return a.reads.Record(ctx, tap, a.background)
}
