package mover

import (
	"context"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// carryTokens lets the target honour the consistency tokens that the source has issued or honoured. The target must have
// all of the tenant's events.
func carryTokens(ctx context.Context, from, to *Side) error {
	var epoch string
	var history tenantsql.History
	var arrival tenantsql.Arrival
	if err := from.Pool.QueryRow(ctx, from.sql(`SELECT h.*, coalesce(`+tenantsql.ArrivalSQL("$1")+`, '{}') FROM (`+eventlog.HistorySQL+`) h`), from.Tenant).
		Scan(&epoch, &history, &arrival); err != nil {
		return err
	}
	if arrival.Sources == nil {
		arrival.Sources = map[uuid.UUID]tenantsql.History{}
	}
	arrival.Sources[uuid.MustParse(epoch)] = history
	arrival.Partitions = to.Store.Partitions()
	return to.transact(ctx, func(tx pgx.Tx) error {
		if err := tx.QueryRow(ctx, to.sql(`SELECT `+eventlog.LastEventSQL)).Scan(&arrival.Position); err != nil {
			return err
		}
		return tenantsql.Table{DB: tx, Schema: to.Schema}.SaveArrival(ctx, to.Tenant, arrival)
	})
}
