package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Details says whether a view of an aggregate can continue from its stored rows.
type Details struct {
	// Lost is set once a row of the version, or of its shadow, has lost a detail of its state.
	Lost bool
	// FromLog is set unless the version reads a subscription, whose events may differ from those of the streams.
	FromLog bool
}

// QueueDetails adds a query for the [Details] of a version to b. Queue it after the query of the rows: a loss commits with
// its row, so it is then visible if that row was.
func QueueDetails(b *pgx.Batch, d *Details, ref registry.Ref) {
	b.Queue(pgsql.Expand(detailsSQL, ref.Store), ref.Name, ref.Version).QueryRow(func(row pgx.Row) error { return row.Scan(&d.Lost, &d.FromLog) })
}

const detailsSQL = `
SELECT EXISTS (SELECT FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2 AND loses_details),
       EXISTS (SELECT FROM (` + registry.InputSQL + `) c WHERE source = '')`

// QueueLoss adds a statement to b that sets [Details.Lost].
func QueueLoss(b *pgx.Batch, ref registry.Ref) {
	b.Queue(pgsql.Expand(lossSQL, ref.Store), ref.Name, ref.Version)
}

// RecordLoss sets [Details.Lost] for rows that are stored already.
func RecordLoss(ctx context.Context, db pgsql.DB, ref registry.Ref) error {
	return exec(ctx, db, ref, lossSQL)
}

const lossSQL = "UPDATE {schema}.projection_versions SET loses_details = true WHERE consumer = $1 AND version = $2 AND NOT loses_details"
