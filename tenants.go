package daybook

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/app/preflight"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// WithTenant returns a context for one tenant. With [Config.Tenants], commands, loads and reads need one, and reach only
// that tenant's data. It sets the Tenant of the context's [eventstore.Metadata]; an empty name removes it.
func WithTenant(ctx context.Context, tenant string) context.Context {
	return tenancy.Replace(ctx, tenant)
}

// AllTenants returns a context that asks for the data of all tenants, in ReadAll and [App.SQL]. It has no tenant, so
// commands, loads and the reads of views still fail with it. A later [WithTenant] replaces it, even with an empty name.
func AllTenants(ctx context.Context) context.Context { return tenancy.All(ctx) }

// DB runs SQL with the methods Exec, Query, QueryRow and SendBatch of pgx. *pgxpool.Pool, *pgx.Conn and pgx.Tx implement it.
type DB = pgsql.DB

// SQL returns a DB for your own SQL on read models. Each statement runs on db, and sees only the tenant of its context in
// the SQL views, whatever the role. It fails if that tenant is missing, unknown, suspended or moved, or if it names the table
// of a version. With [AllTenants], it sees all tenants. Without [Config.Tenants], SQL returns db.
//
// It adds no round trip, works behind a pooler, and leaves the settings of a transaction as they were. A statement's text
// must not hold several commands. The result is safe for concurrent use if db is.
func (a *App) SQL(db DB) DB {
	if !a.cfg.Tenants {
		return db
	}
	return pgsql.Batcher(func(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
		if tenancy.IsAll(ctx) {
			return tenantsql.SendFor(ctx, db, tenantsql.AllTenants, b)
		}
		if tenancy.From(ctx) == "" {
			return pgx.FailedBatchResults(b, tenancy.ErrNotAsked)
		}
		tenant, err := a.store.tenant(ctx)
		if err != nil {
			return pgx.FailedBatchResults(b, err)
		}
		return tenantsql.SendFor(ctx, db, tenant, b)
	})
}

// Tenant describes a tenant of a store.
type Tenant = tenantsql.Row

// Tenants manages the tenants of an App with [Config.Tenants]. Its methods use the pool passed to [New].
type Tenants struct{ app *App }

// Tenants returns the App's tenants.
func (a *App) Tenants() Tenants { return Tenants{a} }

func (t Tenants) table() tenantsql.Table {
	return tenantsql.Table{DB: t.app.pool, Schema: t.app.cfg.Schema}
}

// Add adds a tenant, which every process serves at once. It inserts one row. Adding an active tenant again does nothing.
//
// A name has up to 64 ASCII letters, digits, "-", "_" and ".". It is stored with every event and outlasts a deletion,
// so use an ID rather than a customer's name. The name of a deleted tenant is never used again.
func (t Tenants) Add(ctx context.Context, name string) error { return t.table().Add(ctx, name) }

// Suspend stops serving a tenant, and records the actor and the reason. Once it has returned, the tenant's commands,
// loads and reads fail with [eventstore.ErrTenantSuspended] in every process. Its queued work waits.
func (t Tenants) Suspend(ctx context.Context, name, actor, reason string) error {
	return t.table().Suspend(ctx, name, actor, reason)
}

// Resume serves a suspended tenant again.
func (t Tenants) Resume(ctx context.Context, name, actor, reason string) error {
	return t.table().Resume(ctx, name, actor, reason)
}

// All iterates over the tenants by name, including those that were deleted or have moved.
func (t Tenants) All(ctx context.Context) iter.Seq2[Tenant, error] { return t.table().All(ctx) }

// Delete removes all data of a suspended tenant, including its keys, queued commands, dead letters and unfinished sagas.
// It cannot be undone. Only the name remains, with the actor and the reason, and it is never used again.
//
// The tenant's rows are deleted from read models that have a tenant column. Other read models are rebuilt without its
// events, so totals across tenants change.
//
// Delete waits, resumes and reports remaining copies as [App.Forget] does. Do not call it from a handler.
func (t Tenants) Delete(ctx context.Context, name, actor, reason string) (erasure.Status, error) {
	if joined.Active(ctx) {
		return erasure.Status{}, fmt.Errorf("daybook: delete tenant %q: a deletion cannot join a transaction: call Delete after the commit", name)
	}
	status, err := t.app.Erasures().Await(ctx, erasure.Request{Tenant: name, DeleteTenant: true, Actor: actor, Reason: reason})
	if err != nil {
		return status, err
	}
	var onShards []Finding
	if cfg := &t.app.cfg; cfg.cluster != nil {
		onShards = cfg.cluster.FinishDeletion(ctx, name, cfg.shard)
	}
	return t.app.checks.FinishErasure(status, fmt.Sprintf("tenant %q is deleted", name), onShards...)
}

// Adopt copies a store without tenants into a new tenant: its streams, personal data, erasures and idempotency keys.
// from is a migrated App for that store, whose database role owns the tables. The workers of both Apps must run, in any
// process. Read models are complete before the tenant is served, and no effect is repeated.
//
// Stop the old store's callers first, because Adopt waits for its unfinished work as [Shards.Move] does. The old store
// then becomes read-only for good, and keeps its data.
//
// After an error or a crash, call Adopt again. An error before the copy is complete makes the old store writable again.
func (t Tenants) Adopt(ctx context.Context, name string, from *App) error {
	if err := t.adopt(WithTenant(ctx, ""), name, from); err != nil {
		return fmt.Errorf("daybook: adopt a store as tenant %q: %w", name, preflight.ExplainDenied(err))
	}
	return nil
}

func (t Tenants) adopt(ctx context.Context, name string, old *App) error {
	switch err := checkMove(ctx, name); {
	case err != nil:
		return err
	case !t.app.cfg.Tenants:
		return tenantsql.ErrDisabled
	case old == nil || old.cfg.Tenants:
		return errors.New("from is nil or has Config.Tenants: pass the App of a store without tenants, or use Shards.Move")
	case t.app.cfg.cluster != nil:
		if home, _, _ := t.app.cfg.cluster.Locate(ctx, name); home != "" && home != t.app.cfg.shard {
			return fmt.Errorf("a tenant of this name is placed on shard %q: choose another name", home)
		}
	}
	from, err := old.takeSide(ctx, "", 0, false)
	if err != nil {
		return fmt.Errorf("the old store: %w", err)
	}
	defer from.Pool.Close()
	to, err := t.app.takeSide(ctx, name, from.Number, false)
	if err == nil {
		defer to.Pool.Close()
		if cfg := &t.app.cfg; cfg.cluster != nil {
			to.Reserve = func(ctx context.Context) error { return cfg.cluster.Place(ctx, name, cfg.shard) }
		}
		err = mover.Run(ctx, from, to, mover.Options{})
	}
	if err != nil {
		return errors.Join(err, from.Reopen(ctx))
	}
	mover.LogEarlyAnswers(ctx, from.Pool, old.cfg.Schema, t.app.cfg.Logger)
	mover.LogMirrors(ctx, from.Pool, old.cfg.Schema, t.app.cfg.Logger)
	return nil
}

// requireTenant is the middleware that refuses a command whose tenant the store does not serve.
func (a *App) requireTenant(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) {
		if _, err := a.store.tenant(ctx); err != nil {
			return bus.Reply{}, err
		}
		return next(ctx, c)
	}
}
