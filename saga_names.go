package daybook

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

// warnOfInactiveSagas logs the sagas that this App will not advance. They are no error, because a rollback must start.
func (a *App) warnOfInactiveSagas(ctx context.Context, pool *pgxpool.Pool) error {
	if !a.cfg.has(Sagas) {
		return nil
	}
	installed, err := admin.ListInstalled(ctx, pool, admin.InSchema(a.cfg.Schema))
	for _, s := range installed {
		switch registered := slices.ContainsFunc(a.wiring.sagas, func(d saga.Definition) bool { return d.Name() == s.Name }); {
		case registered && s.Retired:
			a.cfg.Logger.Warn("a registered saga is retired and processes nothing: remove it", "saga", s.Name)
		case !registered && s.Unfinished:
			a.cfg.Logger.Warn("a saga with unfinished work is not registered: the work waits for a process that registers it", "saga", s.Name)
		}
	}
	return err
}
