package pgstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/app/instrument"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/covered"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/command/tagging"
	"github.com/daybook-go/daybook/internal/store/lockwait"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// WithStreamsLocked implements [postgres.Store.WithStreamsLocked].
func (s *Store) WithStreamsLocked(ctx context.Context, claim *eventstore.Claim, streams []eventstore.StreamID, f func(ctx context.Context, s eventstore.LockedStreams) error) error {
	if claim != nil {
		if err := claim.Validate(); err != nil {
			return err
		}
	}
	names, partitions, err := s.lockOrder(streams)
	if err != nil {
		return err
	}
	if joined.Active(ctx) {
		if err := s.callers.Write(ctx, s.lockBatch(ctx, claim, names, partitions), nil); err != nil {
			return fmt.Errorf("postgres: lock streams: %w", mapError(err))
		}
		return f(ctx, s)
	}
	if ctx.Value(lockedKey{s}) != nil {
		return &eventstore.InvalidError{
			Field: "ctx", Value: "", Reason: "belongs to another WithStreamsLocked call", Remedy: "lock all streams with one call",
		}
	}
	held := &heldConn{streams: names}
	if claim != nil {
		lock := s.keyLock("key", *claim)
		held.key = &lock
	}
	if err := s.retryTx(ctx, 0, func(brief bool) (err error) {
		select {
		case s.locking <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		if held.tx, err = s.lockStreams(ctx, s.lockBatch(ctx, claim, names, partitions), brief); err != nil {
			<-s.locking
		}
		return err
	}); err != nil {
		return fmt.Errorf("postgres: lock streams: %w", err)
	}
	defer func() { <-s.locking }()
	defer rollback(ctx, held.tx) // harmless after the commit
	l := &lockedStreams{store: s, conn: held, claim: claim}
	if err := f(context.WithValue(ctx, lockedKey{s}, held), l); err != nil {
		return l.markRetryable(ctx, err)
	}
	if err := l.commit(ctx); err != nil {
		return err
	}
	l.written.PassTo(covered.From(ctx))
	return nil
}

// lockOrder returns the sorted, distinct stream names and their partitions.
func (s *Store) lockOrder(streams []eventstore.StreamID) (names []string, partitions []int32, err error) {
	for i, stream := range streams {
		if err := stream.Validate(); err != nil {
			return nil, nil, fmt.Errorf("%w (stream %d)", err, i+1)
		}
		names = append(names, stream.String())
	}
	slices.Sort(names)
	names = slices.Compact(names)
	for _, name := range names {
		partitions = append(partitions, int32(protocol.PartitionOf(name, s.partitions)))
	}
	return names, partitions, nil
}

// lockStreams begins a transaction and sends b. The short timeout of brief applies only to b.
func (s *Store) lockStreams(ctx context.Context, b *pgx.Batch, brief bool) (pgx.Tx, error) {
	options := pgx.TxOptions{BeginQuery: "BEGIN ISOLATION LEVEL READ COMMITTED"}
	if brief {
		options.BeginQuery += "; " + saveLockTimeoutSQL + "; " + lockwait.TimeoutSQL
		b.Queue(restoreLockTimeoutSQL)
	}
	tx, err := s.pool.BeginTx(ctx, options)
	if err != nil {
		return nil, session.MarkOutage(err)
	}
	if s.cfg.TransactionPooler {
		b.Queue(s.sql.saveSettings)
	}
	b.Queue(idleSQL, strconv.FormatInt(s.idleLimit.Milliseconds(), 10))
	if err := tx.SendBatch(ctx, b).Close(); err != nil {
		rollback(ctx, tx)
		return nil, mapError(err)
	}
	return tx, nil
}

func (s *Store) lockBatch(ctx context.Context, claim *eventstore.Claim, names []string, partitions []int32) *pgx.Batch {
	b := &pgx.Batch{}
	if joined.Active(ctx) {
		b.Queue(s.sql.passGate)
	}
	if claim != nil {
		b.Queue(s.sql.lockKey, s.keyLock("key", *claim))
	}
	if len(names) > 0 {
		b.Queue(s.sql.lockAll, names, partitions)
	}
	s.sql.tags.Of(s.tenantOf(ctx)).QueueLocks(b, tagging.LocksFrom(ctx))
	return b
}

// idleLimit is how long an inline handler or a WithStreamsLocked callback may pause between two statements. Without it, a frozen
// or disconnected process would hold its locks forever.
const idleLimit = 30 * time.Second

// idleTimeoutTxOptions returns the options for a transaction that runs inline handlers. Readers wait for its positions, so a
// stalled handler must time out.
func (s *Store) idleTimeoutTxOptions() pgx.TxOptions {
	return pgx.TxOptions{BeginQuery: fmt.Sprintf(
		"BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = %d", s.idleLimit.Milliseconds())}
}

const idleSQL = `SELECT set_config('idle_in_transaction_session_timeout', $1, true)`

// lockedStreams appends in the transaction that holds the locks.
type lockedStreams struct {
	store    *Store
	conn     *heldConn
	claim    *eventstore.Claim
	appended *plan       // nil until an append succeeds
	written  covered.Set // counts only after the commit
	failed   error       // the error that may have aborted the transaction
}

func (l *lockedStreams) Append(ctx context.Context, writes ...eventstore.Write) (_ eventstore.AppendResult, err error) {
	if replay.Active(ctx) {
		return eventstore.AppendResult{}, nil
	}
	ctx, unlock := l.lockConn(ctx)
	defer unlock()
	if err := l.checkFirstAppend(); err != nil {
		return eventstore.AppendResult{}, err
	}
	ctx, span := instrument.Of(l.store.cfg.Observer).StartAppend(ctx, writes)
	defer span.End(&err)
	start := time.Now()
	p, result, err := l.append(ctx, writes)
	if err == nil {
		l.appended = p
	}
	l.written.NoteWrite(result.Token, result.Repeated)
	l.store.observe(start, writes, false, err)
	return result, err
}

func (l *lockedStreams) append(ctx context.Context, writes []eventstore.Write) (*plan, eventstore.AppendResult, error) {
	if err := l.abortCause(); err != nil {
		return nil, eventstore.AppendResult{}, err
	}
	s, tx := l.store, l.conn.tx
	p, err := s.plan(ctx, tx, writes)
	if err != nil || len(p.writes) == 0 {
		return p, eventstore.AppendResult{}, err
	}
	if err := s.appendInTx(ctx, tx, p); err != nil {
		result, err := s.resolveDuplicate(ctx, tx, p, l.recordFailure(err))
		return p, result, err
	}
	return p, p.result(s.epoch), nil
}

// AppendOnce looks for a stored outcome before it writes, so that a duplicate does not abort the transaction.
func (l *lockedStreams) AppendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes ...eventstore.Write) (_ eventstore.Outcome, err error) {
	if replay.Active(ctx) {
		outcome.Repeated = true
		return outcome, nil
	}
	ctx, unlock := l.lockConn(ctx)
	defer unlock()
	ctx, span := instrument.Of(l.store.cfg.Observer).StartAppend(ctx, writes)
	defer span.End(&err)
	start := time.Now()
	got, err := l.appendOnce(ctx, claim, outcome, writes)
	l.written.NoteWrite(got.Token, got.Repeated)
	l.store.observe(start, writes, got.Repeated, err)
	return got, err
}

func (l *lockedStreams) appendOnce(ctx context.Context, claim eventstore.Claim, outcome eventstore.Outcome, writes []eventstore.Write) (eventstore.Outcome, error) {
	if err := errors.Join(l.checkFirstAppend(), l.abortCause()); err != nil {
		return eventstore.Outcome{}, err
	}
	s := l.store
	p, err := s.planOnce(ctx, l.conn.tx, claim, outcome, writes)
	if err != nil {
		return eventstore.Outcome{}, err
	}
	if l.claim == nil || l.claim.Scope != claim.Scope || l.claim.Key != claim.Key {
		if _, err := l.conn.tx.Exec(ctx, s.sql.lockKey, p.once.lock); err != nil {
			return eventstore.Outcome{}, l.recordFailure(wrapAppend(err))
		}
	}
	first, found, err := s.firstOutcome(ctx, l.conn.tx, claim)
	if err != nil && !errors.Is(err, eventstore.ErrReusedKey) {
		err = l.recordFailure(wrapAppend(err))
	}
	if err != nil || found {
		return first, err
	}
	p.once.locked = true
	if err := s.appendInTx(ctx, l.conn.tx, p); err != nil {
		return eventstore.Outcome{}, p.resolveCreationRace(ctx, l.conn.tx, l.recordFailure(err))
	}
	l.appended = p
	return p.storedOutcome(s.epoch), nil
}

// lockConn waits for the callback's concurrent reads and reserves the connection. The append and its inline handlers use the
// returned context to read on that connection.
func (l *lockedStreams) lockConn(ctx context.Context) (context.Context, func()) {
	l.conn.mu.Lock()
	return context.WithValue(ctx, lockedKey{l.store}, &heldConn{tx: l.conn.tx}), l.conn.mu.Unlock
}

// checkFirstAppend rejects a second append, because the first one holds back the safe head until the commit.
func (l *lockedStreams) checkFirstAppend() error {
	if l.appended == nil {
		return nil
	}
	return &eventstore.InvalidError{
		Field: "appends", Value: strconv.Itoa(2), Reason: "are more than one in WithStreamsLocked", Remedy: "append everything in one call",
	}
}

// recordFailure remembers an error that may have aborted the transaction, and returns it.
func (l *lockedStreams) recordFailure(err error) error {
	l.failed = err
	if errors.Is(err, postgres.ErrNoRange) {
		l.store.ensureRangesSoon()
	}
	return err
}

// abortCause returns the error that aborted the transaction, or nil if the transaction is usable. PostgreSQL's own error
// for later statements would hide the cause.
func (l *lockedStreams) abortCause() error {
	const inFailedTransaction = 'E' // ReadyForQuery, PostgreSQL's frontend/backend protocol
	if l.failed != nil && l.conn.tx.Conn().PgConn().TxStatus() == inFailedTransaction {
		return l.failed
	}
	l.failed = nil
	return nil
}

// markRetryable wraps err in ErrBusy if a retry of the whole call can succeed. That is the case for a missing table
// partition or a stale plan, which it repairs first, and for an aborted transaction.
func (l *lockedStreams) markRetryable(ctx context.Context, err error) error {
	s := l.store
	switch {
	case errors.Is(err, postgres.ErrNoRange):
		rollback(ctx, l.conn.tx)
		if addErr := s.addRangesFor(ctx, 1); addErr != nil {
			return errors.Join(err, addErr)
		}
	case !s.resetOnStalePlan(err) && !pgsql.Is(err, pgsql.InFailedTransaction):
		return err
	}
	if errors.Is(err, eventstore.ErrBusy) {
		return err
	}
	return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
}

// commit commits the transaction if the callback appended. Otherwise it rolls it back.
func (l *lockedStreams) commit(ctx context.Context) error {
	if err := l.abortCause(); err != nil {
		return err
	}
	if l.appended == nil { // the callback may have found a duplicate
		rollback(ctx, l.conn.tx)
		return pgsql.AwaitStandbys(ctx, l.store.pool)
	}
	if err := l.conn.tx.Commit(ctx); errors.Is(err, pgx.ErrTxCommitRollback) {
		return wrapAppend(err)
	} else if err != nil {
		return appendError(err)
	}
	l.store.announceCommit(logtail.Mark{}, l.appended)
	return nil
}
