package pgtest

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestCatalogIsCompactedBesideATransactionInAnotherDatabase(t *testing.T) {
	t.Parallel()
	pool, other := Empty(t), Empty(t)
	superuser := Superuser(t, pool)
	const create = `DO $$ BEGIN EXECUTE format('CREATE OR REPLACE FUNCTION large() RETURNS text LANGUAGE sql AS %L',
  format('SELECT %L', (SELECT string_agg(gen_random_uuid()::text, '') FROM generate_series(1, 500)))); END $$`
	err := pgx.BeginFunc(t.Context(), other, func(tx pgx.Tx) error {
		if _, err := tx.Exec(t.Context(), "SELECT pg_current_xact_id()"); err != nil {
			return err
		}
		for _, sql := range []string{create, create, "VACUUM pg_toast.pg_toast_1255"} { // the last is what autovacuum does
			if _, err := superuser.Exec(t.Context(), sql); err != nil {
				return err
			}
		}
		return compactCatalog(t.Context(), pool)
	})
	if err != nil {
		t.Fatal(err)
	}
}
