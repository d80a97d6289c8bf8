// Package mover takes a tenant from one store to another, and turns a store without tenants into a tenant.
//
// The tenant's states in the two stores say how far a move has come, so any process can continue it:
//
//	source     target
//	active     arriving  the data is copied in rounds, and the target's read models catch up
//	leaving    arriving  the pause: nothing is appended, running commands end, and the rest is copied
//	left       arriving  the move can no longer be cancelled
//	left       active    the source removes its data
//
// A pause that fails or exceeds its limit leads back to the first row. Where unfinished work cannot move, the source is
// draining before it is leaving: callers are refused, and workers finish the accepted work.
//
// Each call has a higher number than those before it, and stores it on both sides. The transactions of earlier calls
// then fail, so no lock has to outlive a connection.
package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// UndoTimeout limits the steps that follow a failure, when the caller's context may have ended.
const UndoTimeout = 30 * time.Second

// Side is the source or the target of a move. Its privacy keys must be open.
type Side struct {
	// Claim has the tenant "" for a store without tenants.
	tenantsql.Claim
	Pool  *pgxpool.Pool
	Store *pgstore.Store
	Tags  tagadmin.Admin
	// Remove removes the data of a tenant that has left. If the tenant is returning, it fails while any copy remains.
	Remove func(ctx context.Context, returning bool) error
	// Reserve, if set, claims the name of a new tenant. It is called once nothing else can keep the copy from beginning.
	Reserve func(context.Context) error

	asker demand.Asker
}

func (s *Side) sql(text string) string { return pgsql.Expand(text, s.Schema) }

// shortTx ends the transaction of a process that hangs, which would keep others from taking over.
func shortTx() pgx.TxOptions {
	return pgsql.MaintenanceTxIdleFor(time.Minute)
}

// transact calls f in a transaction, unless a later call has taken over the move.
func (s *Side) transact(ctx context.Context, f func(pgx.Tx) error) error {
	return pgsql.Transact(ctx, s.Pool, shortTx(), func(tx pgx.Tx) error {
		if err := s.Hold(ctx, tx); err != nil {
			return err
		}
		return f(tx)
	})
}

// Take takes over the move on this side, and reads the tenant's state.
func (s *Side) Take(ctx context.Context) error {
	return pgsql.Transact(ctx, s.Pool, shortTx(), func(tx pgx.Tx) error { return s.Claim.Take(ctx, tx) })
}

func (s *Side) become(ctx context.Context, state tenancy.State) error {
	return s.becomeWith(ctx, state, func(pgx.Tx) error { return nil })
}

// becomeWith changes the tenant's state, and then calls f in the same transaction.
func (s *Side) becomeWith(ctx context.Context, state tenancy.State, f func(pgx.Tx) error) error {
	err := s.transact(ctx, func(tx pgx.Tx) error {
		if s.Tenant != "" && s.is(tenancy.Leaving) && state == tenancy.Left {
			if err := s.requireSent(ctx, tx); err != nil {
				return err
			}
		}
		if err := s.Save(ctx, tx, state); err != nil {
			return err
		}
		return f(tx)
	})
	if err == nil {
		s.State = state
	}
	return err
}

// inherit gives the target the values that it stores with the tenant's state.
func (s *Side) inherit(from *Side) {
	s.ResumesAs = from.ResumesAs
	s.Actor = from.Actor
	s.Reason = from.Reason
	s.Secret = from.Secret
}

func (s *Side) is(states ...tenancy.State) bool { return slices.Contains(states, s.State) }

// Reopen ends a pause: the tenant gets the state that it had before, unless it has already left.
func (s *Side) Reopen(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), UndoTimeout)
	defer cancel()
	if err := s.Take(ctx); err != nil || !s.is(tenancy.Draining, tenancy.Leaving) { // an interrupted commit may have succeeded
		return err
	}
	return s.become(ctx, s.ResumesAs)
}

// Discard removes the copy that a cancelled move has left on the target.
func (s *Side) Discard(ctx context.Context, returning bool) error {
	if s.is(tenancy.Arriving) {
		if err := s.become(ctx, tenancy.Left); err != nil {
			return err
		}
	}
	if s.is(tenancy.Left) {
		return s.Remove(ctx, returning)
	}
	return nil
}

// empty prepares the target for a new copy.
func (s *Side) empty(ctx context.Context) error {
	if !s.is(tenancy.Unknown, tenancy.Left, tenancy.Arriving) {
		return fmt.Errorf("the target already has a tenant of this name, which is %s: choose another name or target", s.State)
	} else if err := s.Discard(ctx, true); err != nil {
		return fmt.Errorf("remove the earlier copy from the target: %w", err)
	}
	return nil
}

func notMovable(state tenancy.State) error {
	return fmt.Errorf("the tenant is %s on the source: only an active or suspended tenant can move", cmp.Or(state, "unknown"))
}

// ErrNotBegun marks the error of a move that has left nothing to resume or cancel.
var ErrNotBegun = errors.New("the source is as before, and the target has no copy")

// Run continues a move until the target has the tenant. The caller has taken the source and then the target, and
// removes the data from the source afterwards.
func Run(ctx context.Context, from, to *Side, opts Options) error {
	if to.is(tenancy.Arriving) && !slices.Equal(from.Secret, to.Secret) {
		return errors.New("the tenant is arriving from another store: finish that first, or choose another name")
	}
	if from.is(tenancy.Left) && to.is(tenancy.Active, tenancy.Suspended) && from.Tenant != "" {
		return nil // this also corrects a directory that was restored from a backup
	} else if from.is(tenancy.Left) && (from.Copied == 0 || from.Copied != to.Copied) {
		return fmt.Errorf("the source has already handed its data to another store or tenant: name that one; %w", ErrNotBegun)
	}
	to.inherit(from)
	opts.MaxPause = cmp.Or(opts.MaxPause, DefaultMaxPause)
	m := &move{from: from, to: to, opts: opts}
	var err error
	switch {
	case from.is(tenancy.Left):
	case from.Tenant == "":
		err = adopt(ctx, from, to)
	default:
		err = m.handOver(ctx)
	}
	if err != nil || !to.is(tenancy.Arriving) {
		return err
	}
	// Until this step nobody serves the tenant, so it outlasts ctx. It takes as long as the waiting work needs.
	ctx, cancel := outlast(ctx, UndoTimeout)
	defer cancel()
	if err := to.becomeWith(ctx, to.ResumesAs, func(tx pgx.Tx) error { return to.resumeKeys(ctx, tx) }); err != nil {
		return err
	}
	m.readPaused(ctx)
	m.report(Removing, "")
	return nil
}

// outlast returns a context that ends a grace period after ctx.
func outlast(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		backoff.Sleep(longer, grace)
		cancel()
	})
	return longer, func() {
		stop()
		cancel()
	}
}
