package mover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// adopt takes a store without tenants to the state left. The IDs of operations and of sagas' commands depend on the
// tenant, so its work ends first, and it is read-only during the whole copy.
func adopt(ctx context.Context, from, to *Side) error {
	if !from.is(tenancy.Leaving) || !to.is(tenancy.Arriving) {
		if err := prepareAdoption(ctx, from, to); err != nil {
			if undo := from.Reopen(ctx); undo != nil && !errors.Is(err, undo) {
				return errors.Join(err, undo)
			} else if undo != nil || to.is(tenancy.Arriving) {
				return err
			}
			return fmt.Errorf("%w; %w", err, ErrNotBegun)
		}
		if err := to.become(ctx, tenancy.Arriving); err != nil {
			return err
		}
	}
	c := &copier{from: from, to: to, onPage: func(context.Context) error { return nil }}
	if err := c.copyStore(ctx); err != nil {
		return fmt.Errorf("copy: %w", err)
	}
	err := awaitProgress(ctx, func() ([]progress.Work, error) {
		pending, err := to.pending(ctx, math.MaxInt64, progress.ViewsBehind, progress.RetiredViewsBehind, commandWork)
		return pending, cmp.Or(err, to.refuse(ctx, progress.Stuck, progress.Subscribed))
	})
	if err != nil {
		return fmt.Errorf("wait for the target's read models: %w", err)
	}
	from.Copied = from.Number
	to.Copied = from.Number
	if err := to.become(ctx, tenancy.Arriving); err != nil { // this commit also makes the earlier ones durable
		return err
	}
	return from.become(ctx, tenancy.Left)
}

// prepareAdoption empties the target, and takes the source to the state leaving without unfinished work.
func prepareAdoption(ctx context.Context, from, to *Side) error {
	if err := to.empty(ctx); err != nil {
		return err
	}
	if from.is(tenancy.Active) {
		if err := cmp.Or(from.refuseOtherTenants(ctx, to.Tenant), refuseSegmentedWindows(ctx, from, to)); err != nil {
			return err
		} else if err := awaitReady(ctx, from, to); err != nil {
			return err
		}
	} else if !from.is(tenancy.Draining, tenancy.Leaving) {
		return notMovable(from.State)
	}
	if err := from.drain(ctx); err != nil || to.Reserve == nil {
		return err
	}
	return to.Reserve(ctx)
}

// copyStore copies a store without tenants that no longer changes.
func (c *copier) copyStore(ctx context.Context) error {
	if err := c.begin(ctx); err != nil {
		return err
	} else if err := c.copyDiscards(ctx); err != nil {
		return err
	}
	end, err := c.from.log().End(ctx)
	if err != nil {
		return err
	} else if err := c.copyEvents(ctx, end); err != nil {
		return err
	}
	return c.copyRows(ctx, streamsSQL, outcomesSQL, pausedSchedulesSQL)
}

// refuseOtherTenants returns an error if a store without tenants has an event that names another tenant than its new one.
func (s *Side) refuseOtherTenants(ctx context.Context, name string) error {
	return s.transact(ctx, func(tx pgx.Tx) error {
		var stream, tenant string
		err := tx.QueryRow(ctx, s.sql(`SELECT * FROM `+eventlog.RangeSQL("e.stream_id, e.tenant", "0", "")+` e WHERE e.tenant NOT IN ('', $1) LIMIT 1`), name).
			Scan(&stream, &tenant)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return cmp.Or(err, fmt.Errorf("stream %q has an event whose Metadata.Tenant is %q: adopt the store under that name, or divide its events with Store.Import",
			stream, tenant))
	})
}
