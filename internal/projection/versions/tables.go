package versions

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Places says where the active versions of the projections keep their rows.
type Places []Build

// ReadPlaces reads only the table projection_versions, so that a lock on another table does not delay it.
func ReadPlaces(ctx context.Context, db pgsql.DB, store string) (Places, error) {
	const sql = `SELECT v.consumer, v.version, v.home, v.tables, v.claimed FROM {schema}.projection_versions v WHERE v.role = 'active'`
	rows, _ := db.Query(ctx, pgsql.Expand(sql, store)) // CollectRows returns the error
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (b Build, err error) {
		err = row.Scan(&b.Name, &b.Version, &b.Home, &b.Tables, &b.Claimed)
		return b, err
	})
}

// Owner returns the projection to which a table or an SQL view belongs, or "".
func (p Places) Owner(schema, table string) string {
	for _, b := range p {
		atHome := schema == b.Home && (table == b.Name || table == b.Storage() || slices.Contains(b.Tables, table))
		if atHome || schema == b.Storage() || slices.Contains(b.Claimed, pgsql.Quote(schema, table)) {
			return b.Name
		}
	}
	return ""
}
