package daybook

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/tagadmin"
	"github.com/daybook-go/daybook/internal/preflight"
)

func (a *App) tags(pool *pgxpool.Pool) tagadmin.Admin { return a.wiring.Tags(pool, a.cfg.Schema) }

func (a *App) reportRemains(status erasure.Status, result string) error {
	return a.checks.ReportRemains(status, result)
}

func explainDenied(err error) error { return preflight.ExplainDenied(err) }

func listMistakes(errs ...error) error { return preflight.ListMistakes(errs...) }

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
