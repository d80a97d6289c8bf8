//go:build unix

package pgbouncer

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Each table of the store gets a trigger when a migration creates it.
const watchIsolationSQL = `
CREATE SCHEMA isolation;
CREATE TABLE isolation.writes (statement text NOT NULL);

CREATE FUNCTION isolation.note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    INSERT INTO isolation.writes VALUES (left(current_query(), 200));
  END IF;
  RETURN NULL;
END $$;

CREATE FUNCTION isolation.watch() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
  name text;
BEGIN
  FOR name IN SELECT DISTINCT object_identity FROM pg_event_trigger_ddl_commands() WHERE object_type = 'table' AND schema_name = 'daybook' LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER note_isolation BEFORE INSERT OR UPDATE OR DELETE ON %s EXECUTE FUNCTION isolation.note()', name);
  END LOOP;
END $$;

CREATE EVENT TRIGGER watch_isolation ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION isolation.watch()`

// wantReadCommittedWrites fails the test if anything writes the store at the database's default isolation level. Such a
// write can fail on a concurrent one, and can make a concurrent read fail.
func wantReadCommittedWrites(t *testing.T, direct *pgxpool.Pool) {
	t.Helper()
	_, err := direct.Exec(t.Context(), watchIsolationSQL)
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		rows, _ := direct.Query(ctx, "SELECT DISTINCT statement FROM isolation.writes")
		statements, err := pgx.CollectRows(rows, pgx.RowTo[string])
		check(t, err)
		for _, statement := range statements {
			t.Errorf("a write was not read committed: %s", statement)
		}
	})
}
