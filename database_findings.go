package daybook

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/eventrows"
	"github.com/daybook-go/daybook/internal/versions"
)

// historyFindings reports a missing table partition before a reader fails on it.
func (a *App) historyFindings(ctx context.Context, pool *pgxpool.Pool) ([]Finding, error) {
	err := eventrows.RequireAll(ctx, pool, a.cfg.Schema)
	if missing, ok := errors.AsType[*eventstore.HistoryError](err); ok {
		return []Finding{{Code: "history-missing", Cause: missing.Reason, Remedy: missing.Remedy}}, nil
	}
	return nil, err
}

// accessFindings reports the relations that give SQL readers other rows than a projection's active version does.
func (a *App) accessFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	var names []string
	for _, p := range a.wiring.projections() {
		names = append(names, p.ConsumerRef().Name)
	}
	if len(names) == 0 {
		return nil, nil
	}
	exposures, err := versions.ListExposures(ctx, pool, a.cfg.Schema, names)
	for _, e := range exposures {
		f := Finding{Subject: e.Relation}
		switch e.Kind {
		case versions.Bypassed:
			f.Code, f.Remedy = "row-security-bypassed", "call App.Migrate with the role that owns the SQL view"
			f.Cause = fmt.Sprintf("the SQL view %s does not apply the row-level security of %s", e.Relation, e.Table)
		case versions.Unprotected:
			f.Code, f.Remedy = "row-security-missing", "enable it there with the same policies, or drop the inactive version"
			f.Cause = fmt.Sprintf("%s has row-level security, and its inactive version %s has none", e.Table, e.Relation)
		case versions.Stale:
			f.Code, f.Remedy = "sql-view-stale", "move its readers to the active version, and drop the SQL view"
			f.Cause = fmt.Sprintf("the SQL view %s still reads the retired table %s", e.Relation, e.Table)
		}
		found = append(found, f)
	}
	return found, err
}
