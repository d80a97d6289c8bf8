package pgstore

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
)

// rollbackTimeout bounds a rollback, which must run even if the caller's context has ended.
const rollbackTimeout = 5 * time.Second

// keyLock returns the advisory lock of an idempotency key. A hash collision only makes two keys wait for each other.
func (s *Store) keyLock(kind string, claim eventstore.Claim) int64 {
	h := sha256.New()
	for _, part := range []string{"daybook", kind, s.cfg.Schema, claim.Scope, claim.Key} { // No part contains a zero byte.
		h.Write([]byte(part))
		h.Write([]byte{0})
	}
	return int64(binary.BigEndian.Uint64(h.Sum(nil)))
}

// HoldKey implements [postgres.Store.HoldKey].
func (s *Store) HoldKey(ctx context.Context, claim eventstore.Claim) (func(), error) {
	if err := claim.Validate(); err != nil {
		return nil, err
	}
	lock := s.keyLock("running", claim)
	if joined.Active(ctx) { // the key stays in progress until the caller's transaction ends
		return func() {}, s.tryLockKey(ctx, s.db(ctx), lock, claim)
	}
	alreadyHeld, useConn := s.keys.hold(lock, s.cfg.MaxConns/2)
	if alreadyHeld {
		return nil, &eventstore.InProgressError{Scope: claim.Scope, Key: claim.Key}
	}
	if !useConn {
		return sync.OnceFunc(func() { s.keys.release(lock, false) }), nil
	}
	tx, err := s.lockKeyInDatabase(ctx, lock, claim)
	if err != nil {
		s.keys.release(lock, true)
		return nil, err
	}
	return sync.OnceFunc(func() {
		rollback(ctx, tx)
		s.keys.release(lock, true)
	}), nil
}

// lockKeyInDatabase excludes other processes from a key until the returned transaction ends.
func (s *Store) lockKeyInDatabase(ctx context.Context, lock int64, claim eventstore.Claim) (pgx.Tx, error) {
	tx, err := s.pool.Pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return nil, fmt.Errorf("postgres: hold key: %w", session.MarkOutage(err))
	}
	if err := s.tryLockKey(ctx, tx, lock, claim); err != nil {
		rollback(ctx, tx)
		return nil, err
	}
	return tx, nil
}

func (s *Store) tryLockKey(ctx context.Context, tx pgsql.DB, lock int64, claim eventstore.Claim) error {
	var free bool
	if err := tx.QueryRow(ctx, s.sql.holdKey, lock).Scan(&free); err != nil {
		return fmt.Errorf("postgres: hold key: %w", session.MarkOutage(err))
	}
	if !free {
		return &eventstore.InProgressError{Scope: claim.Scope, Key: claim.Key}
	}
	return nil
}

const awaitKeySQL = `SELECT pg_advisory_xact_lock_shared($1::bigint)`

// errKeyFree makes awaitKey roll its savepoint back, which releases the lock.
var errKeyFree = errors.New("postgres: key free")

// awaitKey implements the ability AwaitKey.
func (s *Store) awaitKey(ctx context.Context, claim eventstore.Claim) (err error) {
	b := &pgx.Batch{}
	b.Queue(awaitKeySQL, s.keyLock("key", claim))
	if joined.Active(ctx) {
		err = s.callers.Write(ctx, b, func(context.Context, pgx.Tx) error { return errKeyFree })
	} else {
		err = s.pool.SendBatch(ctx, b).Close()
	}
	if err == nil || errors.Is(err, errKeyFree) {
		return nil
	}
	return fmt.Errorf("postgres: wait for key: %w", mapError(err))
}

// rollback rolls tx back and releases its connection, even if ctx has ended.
func rollback(ctx context.Context, tx pgx.Tx) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackTimeout)
	defer cancel()
	_ = tx.Rollback(ctx) // If this fails, the pool closes the connection.
}

// rotation schedules the removal of expired idempotency keys. The outcomes table has two table partitions. A rotation
// truncates the older one and directs new outcomes to it.
type rotation struct {
	lastCheck atomic.Int64 // nanoseconds since processStart
	working   atomic.Bool
	warned    atomic.Bool // that commands hold up the due rotation
}

// processStart is the origin for durations on the monotonic clock.
var processStart = time.Now()

// begin schedules the first check at a random time within the interval. Of many short-lived processes, only a few then
// run a check.
func (t *rotation) begin(every time.Duration) {
	t.lastCheck.Store(int64(time.Since(processStart) - rand.N(every)))
}

// rotationInterval returns how often to check for a due rotation. It is a fraction of KeepKeys, so that keys are
// removed soon after they expire.
func (s *Store) rotationInterval() time.Duration {
	return min(max(s.cfg.KeepKeys/16, 100*time.Millisecond), time.Minute)
}

// rotateOutcomes rotates the outcomes table if that is due. Any number of processes may call it concurrently.
func (s *Store) rotateOutcomes(ctx context.Context) error {
	s.rotation.lastCheck.Store(int64(time.Since(processStart)))
	var turned *bool
	if err := s.pool.maintenance(ctx).QueryRow(ctx, s.sql.turnOutcomes, s.cfg.KeepKeys, s.now()).Scan(&turned); err != nil {
		return fmt.Errorf("postgres: remove expired idempotency keys: %w", err)
	}
	held := turned == nil
	if warned := s.rotation.warned.Swap(held); held && !warned {
		s.cfg.Logger.Warn("daybook: expired idempotency keys are retained while older queued commands are unfinished: run a dispatcher, and see `daybook command list`")
	} else if !held && *turned {
		s.cfg.Logger.Info("daybook: removed idempotency keys older than Config.KeepKeys", "keep", s.cfg.KeepKeys)
	}
	return nil
}

// rotateSoon starts rotateOutcomes in the background if this process has not checked recently. It makes keys expire in
// programs that do not call Run.
func (s *Store) rotateSoon() {
	if time.Since(processStart)-time.Duration(s.rotation.lastCheck.Load()) >= s.rotationInterval() {
		s.inBackground(&s.rotation.working, s.rotateOutcomes, keysNotRemoved)
	}
}

// heldKeys tracks the idempotency keys that this process holds. The zero value is ready to use.
type heldKeys struct {
	mu    sync.Mutex
	keys  map[int64]struct{}
	conns int32 // the number of held keys that use a connection
}

// hold marks a key as held in this process. useConn reports whether the key may use one of the maxConns connections.
func (h *heldKeys) hold(lock int64, maxConns int32) (alreadyHeld, useConn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, alreadyHeld := h.keys[lock]; alreadyHeld {
		return true, false
	}
	if h.keys == nil {
		h.keys = make(map[int64]struct{})
	}
	h.keys[lock] = struct{}{}
	if h.conns >= maxConns {
		return false, false
	}
	h.conns++
	return false, true
}

// release ends a hold. Pass the useConn that hold returned.
func (h *heldKeys) release(lock int64, useConn bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.keys, lock)
	if useConn {
		h.conns--
	}
}
