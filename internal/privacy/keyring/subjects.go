package keyring

import (
	"context"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Knows reports whether subject has a key or was forgotten.
func Knows(ctx context.Context, db pgsql.DB, schema, subject string) (known bool, err error) {
	if err := pgsql.CheckSchema(schema); err != nil {
		return false, err
	}
	err = db.QueryRow(ctx, pgsql.Expand(`SELECT EXISTS (SELECT FROM {schema}.subject_keys WHERE subject = $1)`, schema), subject).Scan(&known)
	return known, err
}
