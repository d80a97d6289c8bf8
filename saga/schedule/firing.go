package schedule

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/inner"
)

// ErrLost means that the caller no longer owns a firing: another process has taken it over, a later slot has replaced
// it, or it has ended. The call wrote nothing. Roll back any open transaction, and return an error from Job.Run.
var ErrLost = errors.New("schedule: the firing was taken over, replaced or has ended")

// Firing is the execution of one slot, as passed to Job.Run. Its methods are safe for concurrent use. To test a job,
// construct a Firing yourself; its methods then do nothing and return nil.
type Firing struct {
	Job string
	// Tenant is empty for a job without tenants.
	Tenant string
	// Slot is the scheduled time, in UTC. It is the same in every attempt.
	Slot time.Time
	// Attempt is the number of this attempt, counted from 1 across all processes.
	Attempt int

	//lint:ignore U1000 inner.Of reads it.
	attemptPart
}

type attemptPart = inner.Part[attempt]

// attempt stores what a job reports.
type attempt interface {
	Progress() []byte
	Save(ctx context.Context, progress []byte) error
	SaveTx(ctx context.Context, tx pgx.Tx, progress []byte) error
	Finish(ctx context.Context, tx pgx.Tx) error
}

// Progress returns the last saved progress of this attempt or an earlier one, or nil if there is none. If a transaction
// of [Firing.SaveTx] rolls back, this attempt still sees its progress, but later attempts do not.
func (f Firing) Progress() []byte {
	if a := *inner.Of(&f); a != nil {
		return a.Progress()
	}
	return nil
}

// Save commits the job's progress, so that a later attempt can resume from it. It returns an error that wraps [ErrLost]
// if the caller no longer owns the firing.
func (f Firing) Save(ctx context.Context, progress []byte) error {
	if a := *inner.Of(&f); a != nil {
		return a.Save(ctx, progress)
	}
	return nil
}

// SaveTx is like [Firing.Save], but writes in tx, a transaction on the store's database. The progress commits
// atomically with the transaction's other writes, so a recorded step is never repeated. The caller commits tx. Keep it
// short, because the firing cannot be taken over until it ends.
func (f Firing) SaveTx(ctx context.Context, tx pgx.Tx, progress []byte) error {
	if a := *inner.Of(&f); a != nil {
		return a.SaveTx(ctx, tx, progress)
	}
	return nil
}

// Finish marks the firing as done in tx, a transaction on the store's database. The transaction's writes then take
// effect exactly once for this slot, even after a crash.
//
// Call Finish last in the transaction, commit, and return nil from Job.Run. If Finish returns [ErrLost], roll back. If
// the transaction does not commit, the firing is not finished; return an error to have it retried.
func (f Firing) Finish(ctx context.Context, tx pgx.Tx) error {
	if a := *inner.Of(&f); a != nil {
		return a.Finish(ctx, tx)
	}
	return nil
}
