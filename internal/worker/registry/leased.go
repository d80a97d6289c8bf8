package registry

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// AnyLeased reports whether a segment of any consumer has an unexpired lease.
func AnyLeased(ctx context.Context, db pgsql.DB, store string) (leased bool, err error) {
	const sql = `SELECT EXISTS (SELECT FROM {schema}.segments WHERE owner <> '' AND expires_at > clock_timestamp())`
	err = db.QueryRow(ctx, pgsql.Expand(sql, store)).Scan(&leased)
	return leased, err
}
