package schema_test

import (
	"testing"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/pg/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestRightsFollowTheGrants(t *testing.T) {
	t.Parallel()
	owner := pgtest.New(t)
	worker := livetest.RuntimeRole(t, owner, pgsql.DefaultSchema)
	role := livetest.QueryColumn[string](t, worker, "SELECT quote_ident(current_user)")[0]
	check := func(db pgsql.DB, want bool, rights ...schema.Right) {
		t.Helper()
		for _, right := range rights {
			if held, err := right.Held(t.Context(), db, ""); held != want || err != nil {
				t.Errorf("%s: got %v, %v, want %v", right, held, err, want)
			}
		}
	}
	granted := []schema.Right{
		schema.KeepFailedCommands, schema.ReadFailedCommands, schema.RecordActions, schema.RecordSources,
		schema.MoveErasureMarks, schema.ReadDiscards, schema.TrackReaders, schema.EraseAllCopies, schema.RemoveTenants, schema.RenewStatistics,
	}
	check(worker, true, granted...)
	check(worker, false, schema.EnableTenants)
	check(owner, true, schema.EnableTenants)

	livetest.Exec(t, owner, "REVOKE ALL ON ALL TABLES IN SCHEMA daybook FROM "+role+"; REVOKE ALL ON ALL FUNCTIONS IN SCHEMA daybook FROM "+role)
	check(worker, false, granted...)

	livetest.Exec(t, owner, "DROP TABLE daybook.failed_commands, daybook.erasures CASCADE")
	check(owner, false, schema.ReadFailedCommands, schema.TrackReaders)
}
