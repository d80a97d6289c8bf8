package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// txn is one transaction of a saga. It locks instances, lets them react in memory, and writes all effects at the end.
type txn struct {
	*Saga
	store.Horizon

	instances map[store.ID]*instance
	latest    map[string]*instance // the last run of each key
	origins   map[uuid.UUID]store.Origin
	gone      []string // the tenants of the batch that were deleted or have moved away

	changed []*instance
	sends   []store.Command
	closed  map[uuid.UUID]bool // the commands whose steps have ended
	changes store.Changes
	counts  [counters]int64
	stuck   []stuckChange
	held    []store.HeldEvent
	drops   []drop
	results []flow.StepEnd
	removed int // the number of buffered inputs removed
	sent    announcement

	appended   *stepAppend // the stored local steps, or nil
	localShare float64     // the part of the capacity for local steps that was used, apart from time
	localTime  decidingTime
	handled    []*eventstore.RecordedEvent // in a fork: the events for localState.handled

	checksFrozen bool // see refuseFrozen
	timerSoon    bool // a timer was set that polling would claim too late
}

func (sg *Saga) newTxn() *txn {
	return &txn{
		Saga: sg, instances: map[store.ID]*instance{}, latest: map[string]*instance{}, origins: map[uuid.UUID]store.Origin{},
		closed: map[uuid.UUID]bool{},
	}
}

// load queues the statements that lock and read instances: the latest run of each key, the sender of each command, and
// the runs in ids.
func (t *txn) load(b *pgx.Batch, keys, commands []string, ids ...store.ID) *pgx.Batch {
	t.Store.Lock(b, keys, commands, ids, func(row store.Row) { // rows arrive in run order
		row.Header.KeyTenant = t.tenantOf(row.Header.Tenant)
		inst := &instance{Row: row, machine: t.machines[row.Header.Version]}
		t.instances[inst.ID], t.latest[inst.Key] = inst, inst
	})
	t.Store.ReadHorizon(b, &t.Horizon)
	if len(commands) > 0 {
		t.Store.Origins(b, commands, t.origins)
	}
	return b
}

// begin returns a batch that starts a transaction. Its timeouts limit how long a frozen process holds locks.
func (sg *Saga) begin() *pgx.Batch {
	b := &pgx.Batch{}
	b.BeginTx(pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
	ms := sg.cfg.Lease.Milliseconds()
	b.Queue(fmt.Sprintf("SELECT set_config('idle_in_transaction_session_timeout', '%d', true), set_config('statement_timeout', '%d', true), "+
		"set_config('lock_timeout', '%d', true), %s", ms, ms, max(ms/2, 1), pgsql.NoTransactionTimeoutSQL))
	return b
}

func (t *txn) beginLocked(ids ...store.ID) *pgx.Batch {
	return t.load(t.Saga.begin(), nil, nil, ids...)
}

// txFunc is the body of a transaction. The statements that it queues on b are sent with the commit.
type txFunc func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error

// run executes a transaction: it sends the batch first, which must begin the transaction, then calls f and commits.
func (t *txn) run(ctx context.Context, first *pgx.Batch, f txFunc) error {
	conn, err := t.pool.Load().Acquire(ctx)
	if err != nil {
		return fmt.Errorf("saga: acquire a connection for %q: %w", t.name, err)
	}
	defer release(ctx, conn)
	begun := conn.SendBatch(ctx, first)
	tx := begun.Tx()
	if err := begun.Close(); err != nil {
		return fmt.Errorf("saga: begin a transaction for %q: %w", t.name, err)
	}
	last := &pgx.Batch{}
	if err := f(ctx, tx, last); err != nil {
		return err
	}
	t.refuseFrozen(last)
	last.Queue("commit")
	if err := conn.SendBatch(ctx, last).Close(); tenancy.IsPaused(err) { // a timer uses no attempt
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	} else if err != nil {
		return fmt.Errorf("saga: write the changes of %q: %w", t.name, err)
	}
	t.Committed()
	return nil
}

// release rolls back an open transaction, so that its locks are gone before the next attempt, and releases conn.
func release(ctx context.Context, conn *service.Conn) {
	defer conn.Release()
	if !conn.Gone() && !conn.IsClosed() && conn.PgConn().TxStatus() != 'I' {
		ctx, cancel := service.CleanupContext(ctx, conn.PgConn())
		defer cancel()
		_, _ = conn.Exec(ctx, "rollback") // on failure the pool closes the connection
	}
}

// Committed implements [consumer.Committed]. It publishes the counts and wakes the workers that have new work.
func (t *txn) Committed() {
	for c, n := range t.counts {
		t.totals[c].Add(n)
	}
	t.logDrops(t.drops)
	t.logStuck(t.stuck)
	t.countSteps(t.results)
	if t.appended != nil {
		t.appended.committed()
	}
	if t.counts[Sent] > t.counts[Local] {
		t.announce()
	}
	if t.timerSoon {
		t.timers.Wake()
	}
	if t.counts[Held] > 0 {
		t.poller.wakeUp()
	}
}

// keepAlive calls f, which runs definitions and must not use tx. Meanwhile it pings the connection until ctx ends, so
// that the server's idle timeout ends only the transactions of a frozen process. If f returns after the deadline of
// ctx, the definitions count as failed.
func (sg *Saga) keepAlive(ctx context.Context, tx pgx.Tx, f func() error) error {
	done := make(chan struct{})
	var pinger sync.WaitGroup
	defer pinger.Wait()
	defer close(done)
	pinger.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(sg.cfg.Lease / 4):
			}
			if tx.Conn().Ping(ctx) != nil { // the next statement reports the error
				return
			}
		}
	})
	err := f()
	if err == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return reactionError{fmt.Errorf("saga: %q exceeded Config.Timeout (%v): %w: shorten the reaction or raise the timeout", sg.name, sg.cfg.Timeout, ctx.Err())}
	}
	return err
}

// maxEnqueue limits the commands of one call to the sender.
const maxEnqueue = 5000

// write enqueues the commands and queues all other effects on b. Call it last, because enqueuing draws log positions,
// which hold back the safe head until the commit.
func (t *txn) write(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	slices.SortFunc(t.changed, func(x, y *instance) int { return cmp.Or(cmp.Compare(x.Key, y.Key), cmp.Compare(x.Run, y.Run)) })
	for _, inst := range t.changed {
		if err := t.sealDelayed(ctx, tx, inst.ID, inst.state); err != nil {
			return err
		}
		if err := t.save(inst); err != nil {
			return inputError(inst.lastInput, fmt.Errorf("saga: encode %s: %w", inst.Header.Ref, err))
		}
	}
	states := t.changes.Envelopes(t.name, func(id store.ID) string { return t.instances[id].Header.Tenant })
	if err := t.seal(ctx, tx, t.sends, states...); err != nil {
		return err
	}
	for n := range t.sends {
		c := &t.sends[n]
		if c.Again { // an operator's retry, or a command that a dispatcher returned
			if err := t.Store.Reload(ctx, tx, &c.Command); errors.Is(err, pgx.ErrNoRows) {
				inst := t.instances[c.From]
				return inputError(inst.lastInput, fmt.Errorf("saga: send again: command %s of %s is not stored", c.ID, inst.Header.Ref))
			} else if err != nil {
				return err
			}
		} else if c.Closed = t.closed[c.ID]; c.Closed {
			delete(t.closed, c.ID)
		}
		t.changes.Send(*c)
	}
	for id := range t.closed {
		t.changes.Close(id)
	}
	t.refuseFrozen(b)
	t.Store.Write(b, &t.changes)
	if err := t.saveHeld(b); err != nil {
		return err
	}
	t.saveDrops(b)
	t.writeTimers(b)
	if err := t.enqueue(pgsql.OfferBatch(ctx, tx, b), tx); err != nil {
		return err
	}
	t.prepareAnnouncement(b)
	return nil
}

// save records an instance's newly buffered inputs, or else its new state. Only a new instance can have both.
func (t *txn) save(inst *instance) error {
	if len(inst.buffer) > 0 {
		t.changes.Buffer(inst.ID, inst.buffer)
		if !inst.New {
			return nil
		}
	}
	t.noteStuck(inst, inst.state.Stuck)
	t.changes.AddHistory(&inst.Row, inst.history...)
	return t.safely(func() error { return t.changes.Save(inst.Row, inst.machine, inst.state) })
}

// writeTimers queues the changes to timers. Cancellations come first, so that a timer that was cancelled and then set
// again exists afterwards.
func (t *txn) writeTimers(b *pgx.Batch) {
	var cancel []timers.Range
	var set []timers.Setting
	queue := store.TimerQueue(t.name)
	for _, inst := range t.changed {
		if inst.cancelAll && !inst.New {
			cancel = append(cancel, inst.allTimers())
		}
		for name, timer := range inst.timers {
			name = flow.TimerName(inst.Header.Ref, name)
			if timer == nil {
				if !inst.New {
					cancel = append(cancel, timers.Named(name))
				}
				continue
			}
			t.timerSoon = t.timerSoon || t.timers.NeedsWake(cmp.Or(timer.From, t.Now).Add(timer.After).Sub(t.Now))
			trace, _ := protocol.EncodeHeaders(timer.trace) // strings always encode
			set = append(set, timers.Setting{
				Queue: queue, Name: name, Tenant: inst.Header.KeyTenant, After: timer.After, From: timer.From, Spread: timer.Spread,
				Description: safetext.Clean(timer.Description), Payload: trace,
			})
		}
	}
	if len(cancel) > 0 {
		timers.CancelRanges(b, t.Store.Schema, queue, cancel)
	}
	if len(set) > 0 {
		timers.Set(b, t.Store.Schema, t.Store.Now(), set)
	}
}

func (inst *instance) allTimers() timers.Range {
	return timers.Prefix(flow.TimerPrefix(inst.Header.Ref))
}

func (t *txn) enqueue(ctx context.Context, tx pgx.Tx) error {
	unsent := slices.DeleteFunc(slices.Clone(t.sends), func(c store.Command) bool { return c.Executed })
	for part := range slices.Chunk(unsent, maxEnqueue) {
		metas, commands := make([]eventstore.Metadata, len(part)), make([]flow.Command, len(part))
		for n, s := range part {
			metas[n], commands[n] = s.Metadata, s.Command
		}
		if err := t.sender.Enqueue(ctx, tx, t.name, metas, commands); err != nil {
			if ctx.Err() == nil && !consumer.FromConn(ctx, tx.Conn(), err) {
				err = reactionError{err}
			}
			return fmt.Errorf("saga: send commands of %q: %w", t.name, err)
		}
	}
	t.counts[Sent] += int64(len(t.sends))
	return nil
}
