package daybook

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// sagaFindings reports the sagas that this App will not advance. They are not errors, because a rolled-back release
// must be able to start.
func (a *App) sagaFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	if !a.cfg.hasRole(Sagas) && len(a.wiring.sagas) == 0 {
		return nil, nil
	}
	installed, err := admin.ListInstalled(ctx, pool, admin.InSchema(a.cfg.Schema))
	for _, s := range installed {
		switch registered := slices.ContainsFunc(a.wiring.sagas, func(d saga.Definition) bool { return d.Name() == s.Name }); {
		case registered && s.Retired:
			found = append(found, Finding{
				Code: "saga-retired", Subject: s.Name, AfterRollback: true,
				Cause: fmt.Sprintf("the registered saga %q is retired and processes nothing", s.Name), Remedy: "remove it from App.Sagas",
			})
		case !registered && s.Unfinished:
			found = append(found, Finding{
				Code: "saga-unregistered", Subject: s.Name, AfterRollback: true,
				Cause:  fmt.Sprintf("a saga with unfinished work is not registered: %q cannot advance", s.Name),
				Remedy: "pass it to App.Sagas until its instances have finished",
			})
		}
	}
	return found, err
}
