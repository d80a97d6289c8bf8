package pgstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/store/callertx"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// CallerTx returns the store's access to the transactions of daybook.Tx. It exists for package daybook.
func (s *Store) CallerTx() *callertx.Store { return &s.callers }

// db returns the caller's transaction if ctx has one, and otherwise the pool. A command in such a transaction takes no
// connection of the pool, because appends that wait for its locks may occupy them all.
func (s *Store) db(ctx context.Context) pgsql.DB {
	if joined.Active(ctx) {
		return pgsql.Batcher(s.callers.SendBatch)
	}
	return s.pool
}

// canRereadStale is resetOnStalePlan for a read through [Store.db]. In a caller's transaction, the error has aborted that
// transaction, and a retry would only hide the cause.
func (s *Store) canRereadStale(ctx context.Context, err error) bool {
	return !joined.Active(ctx) && s.resetOnStalePlan(err)
}

// wakeAll is Wake that also reaches other processes if Run is not active.
func (s *Store) wakeAll(ctx context.Context) {
	if s.Wake(); !s.running.Load() {
		_ = s.notifyNow(ctx) // readers also poll
	}
}

// appendInCallerTx runs p and its inline projections in the transaction of ctx. After an error, nothing of p remains.
func (s *Store) appendInCallerTx(ctx context.Context, p *plan) error {
	p.reset()
	p.inSavepoint = true
	var inlineErr error
	err := s.callers.Write(ctx, s.batchInTx(p, true), func(ctx context.Context, tx pgx.Tx) error {
		inlineErr = s.runInline(ctx, tx, p)
		return inlineErr
	})
	if err != nil && inlineErr == nil {
		err = wrapAppend(err)
	}
	noRange := errors.Is(err, postgres.ErrNoRange)
	if noRange || s.ranges.low(p.last) {
		s.ensureRangesSoon()
	}
	if noRange {
		return fmt.Errorf("%w: %w", eventstore.ErrBusy, err)
	}
	if err == nil && p.once != nil {
		joined.From(ctx).AfterEnd(s.rotateSoon)
	}
	return err
}
