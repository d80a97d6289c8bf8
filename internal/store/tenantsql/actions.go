package tenantsql

import (
	"context"
	"fmt"
	"iter"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Add adds an active tenant. It succeeds if the tenant is already active.
func (t Table) Add(ctx context.Context, name string) error {
	return t.act(ctx, "add", name, Change{From: []tenancy.State{tenancy.Unknown}, To: tenancy.Active})
}

// Suspend suspends an active tenant, and waits until no process serves it.
func (t Table) Suspend(ctx context.Context, name, actor, reason string) error {
	if err := t.act(ctx, "suspend", name, Change{From: []tenancy.State{tenancy.Active}, To: tenancy.Suspended, Actor: actor, Reason: reason}); err != nil {
		return err
	}
	if err := t.Settle(ctx); err != nil {
		return fmt.Errorf("tenant %q is suspended, but its last appends may still commit: %w", name, err)
	}
	return nil
}

// Resume makes a suspended tenant active.
func (t Table) Resume(ctx context.Context, name, actor, reason string) error {
	return t.act(ctx, "resume", name, Change{From: []tenancy.State{tenancy.Suspended}, To: tenancy.Active, Actor: actor, Reason: reason})
}

func (t Table) act(ctx context.Context, action, name string, c Change) error {
	state, err := t.changeConfirmed(ctx, name, c)
	if err == nil && state != c.To {
		err = state.Refusal(name)
	}
	if err != nil {
		return fmt.Errorf("%s tenant: %w", action, err)
	}
	return nil
}

// changeConfirmed is [Table.Change] with the commit of [pgsql.Commit], unless t.DB is a transaction.
func (t Table) changeConfirmed(ctx context.Context, name string, c Change) (state tenancy.State, _ error) {
	db, ok := t.DB.(pgsql.Beginner)
	if !ok {
		return t.Change(ctx, name, c)
	}
	err := pgsql.Transact(ctx, db, pgsql.MaintenanceTx(), func(tx pgx.Tx) (err error) {
		state, err = Table{DB: tx, Schema: t.Schema}.Change(ctx, name, c)
		return err
	})
	return state, pgsql.MarkOwn(err)
}

// All iterates over the tenants by name. It holds no connection between pages.
func (t Table) All(ctx context.Context) iter.Seq2[Row, error] {
	const pageSize = 1000
	return func(yield func(Row, error) bool) {
		for after := ""; ; {
			page, err := t.List(ctx, after, pageSize)
			if err != nil {
				yield(Row{}, fmt.Errorf("list tenants: %w", err))
				return
			}
			for _, row := range page {
				if after = row.Name; !yield(row, nil) {
					return
				}
			}
			if len(page) < pageSize {
				return
			}
		}
	}
}
