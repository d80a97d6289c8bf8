package daybook

import (
	"context"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/worker/limits"
)

// limitFindings reports the limits that the shards cannot share.
func (a *App) limitFindings(context.Context, *pgxpool.Pool) ([]Finding, error) {
	return a.cfg.limits.Findings(), nil
}

// limitHost tells the App's dispatcher with which others it shares its limits, and where to report those that cannot hold.
func (a *App) limitHost() limits.Host {
	host := limits.Host{Shard: a.cfg.shard, Report: func(f Finding) {
		found := []Finding{f}
		finding.Accept(found, a.cfg.Accept)
		finding.Log(a.cfg.Logger, found[0])
	}}
	if group := a.cfg.limits; group != nil {
		if _, db := group.Directory(); db != nil { // Shards.Run has found it before it runs an App
			host.Group = group
		}
	}
	return host
}
