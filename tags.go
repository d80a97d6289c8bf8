package daybook

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/tagadmin"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// taggingInterval is how often the workers of an App with tags look for events that lack them.
const taggingInterval = 5 * time.Second

// tags returns the admin of the App's tags and unique keys. Only aggregates declare them, because only they append.
func (a *App) tags(pool *pgxpool.Pool) tagadmin.Admin {
	admin := tagadmin.Admin{DB: pool, Schema: a.cfg.Schema}
	for _, r := range a.wiring.Aggregates {
		admin.Writers = append(admin.Writers, tagadmin.Writer{Category: r.Category, Events: r.Events})
	}
	return admin
}

// EnforceTag makes the store refuse events that lack a tag or unique key, like `daybook tags enforce`. It then adds the
// name to the stored events that still lack it, and returns when the name is ready. Call it once every process that
// appends declares the name. It is not needed for event types that had no events when [App.Migrate] installed the name.
func (a *App) EnforceTag(ctx context.Context, name string) error {
	if _, err := a.open(ctx); err != nil {
		return err
	}
	admin := a.tags(a.pool)
	err := admin.Enforce(ctx, name)
	if err == nil {
		err = admin.CatchUp(ctx, name)
	}
	if err == nil {
		err = admin.RequireReady(ctx, name)
	}
	if err != nil {
		return fmt.Errorf("daybook: enforce %q: %w", name, explainDenied(err))
	}
	return nil
}

// tagHistory adds tags and unique keys to stored events until ctx ends.
func (a *App) tagHistory(ctx context.Context) error {
	pool := a.opened.Load().pool.Background
	reporter, leave := service.Reporter(ctx, a.cfg.Schema, pool)
	defer leave()
	service.Periodic{
		Every: taggingInterval, Logger: a.cfg.Logger, Reporter: reporter, Name: "tagging",
		Failed: "daybook: tagging stored events failed", Recovered: "daybook: tagging stored events continues",
		Do: func(ctx context.Context) error { _, err := a.tags(pool).Backfill(ctx, ""); return err },
	}.Run(ctx)
	return nil
}

// finishTagging tags stored events. It describes the pending work if another process is doing so.
func (a *App) finishTagging(ctx context.Context) (work string, _ error) {
	admin := a.tags(a.pool)
	if !admin.Declares() {
		return "", nil
	}
	if behind, err := admin.Backfill(ctx, ""); behind == "" || err != nil {
		return "", err
	}
	return "stored events are being tagged", nil
}

func (a *App) undeclaredTagFindings(ctx context.Context, pool *pgxpool.Pool) ([]Finding, error) {
	admin := a.tags(pool)
	found, err := admin.Undeclared(ctx)
	return append(found, admin.Omitted()...), err
}

func (a *App) duplicateFindings(ctx context.Context, pool *pgxpool.Pool) ([]Finding, error) {
	return a.tags(pool).Duplicated(ctx)
}
