package daybook

import (
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/ops/mover"
	"github.com/daybook-go/daybook/internal/pg/tenantsql"
)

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
		return fmt.Errorf("daybook: adopt a store as tenant %q: %w", name, explainDenied(err))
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
	from, err := old.takeMove(ctx, "", 0)
	if err != nil {
		return fmt.Errorf("the old store: %w", err)
	}
	defer from.Pool.Close()
	to, err := t.app.takeMove(ctx, name, from.Number)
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
	return nil
}
