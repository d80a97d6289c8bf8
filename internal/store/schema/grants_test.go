package schema_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/schema"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestAccessListsExactlyTheMissingPrivileges(t *testing.T) {
	t.Parallel()
	owner := pgtest.New(t)
	worker := livetest.RuntimeRole(t, owner, pgsql.DefaultSchema)
	role := livetest.QueryValue[string](t, worker, "SELECT quote_ident(current_user)")
	read := func() schema.Access {
		t.Helper()
		access, err := schema.ReadAccess(t.Context(), worker, pgsql.DefaultSchema)
		livetest.Check(t, err)
		return access
	}
	wantMissing := func(want ...string) {
		t.Helper()
		for i := range want {
			want[i] += " TO " + role + ";"
		}
		if got := read(); !got.Appends || !slices.Equal(got.Missing, want) {
			t.Errorf("got %+v, want a role that appends and lacks %q", got, want)
		}
	}
	revoke := func(privileges string) { livetest.Exec(t, owner, "REVOKE "+privileges+" FROM "+role) }
	wantMissing()

	revoke("ALL ON daybook.projection_actions, daybook.schedule_actions")
	revoke("ALL ON FUNCTION daybook.start_deletion, daybook.remove_tenant")
	wantMissing()

	revoke("USAGE ON SEQUENCE daybook.log_position")
	revoke("INSERT, DELETE ON daybook.discards")
	revoke("UPDATE (readers, clean_at) ON daybook.erasures")
	revoke("EXECUTE ON FUNCTION daybook.erase_all_copies")
	wantMissing(`GRANT USAGE ON SEQUENCE "daybook".log_position`, `GRANT INSERT, DELETE ON TABLE "daybook".discards`,
		`GRANT UPDATE (readers), UPDATE (clean_at) ON TABLE "daybook".erasures`, `GRANT EXECUTE ON FUNCTION "daybook".erase_all_copies(text[])`)

	revoke("ALL ON ALL TABLES IN SCHEMA daybook")
	revoke("ALL ON ALL FUNCTIONS IN SCHEMA daybook")
	bare := read()
	if bare.Appends {
		t.Error("a role without privileges counts as one that appends")
	}
	livetest.Exec(t, owner, strings.Join(bare.Missing, "\n"))
	wantMissing()

	// After a rollback, a later schema may lack what this release knows.
	livetest.Exec(t, owner, "DROP TABLE daybook.discards CASCADE; DROP FUNCTION daybook.erase_all_copies; ALTER TABLE daybook.erasures DROP clean_at CASCADE")
	wantMissing()
}
