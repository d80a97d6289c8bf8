package pgstore_test

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMoveByReplicationRefusesWhatItWouldBreak(t *testing.T) {
	t.Parallel()
	const publish = "SELECT daybook.publish_store('move')"
	pool := pgtest.New(t)
	for _, c := range []struct{ before, statement, want string }{
		{"ALTER TABLE daybook.events_1 SET SCHEMA public", publish, "would lack the table partition public.events_1"},
		{"CREATE TABLE daybook.notes (note text)", publish, "publishing daybook.notes would make its updates fail"},
		{publish, "INSERT INTO daybook.migrations (version, name) VALUES (1000, 'next')", "DROP PUBLICATION move"},
		{"SELECT", "SELECT daybook.prepare_subscriber()", "call it on the new server"},
	} {
		tx := beginTx(t, pool)
		mustExec(t, tx, c.before)
		if _, err := tx.Exec(t.Context(), c.statement); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s after %s: got %v, want %q", c.statement, c.before, err, c.want)
		}
		if err := tx.Rollback(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}
