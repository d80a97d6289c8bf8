package livetest

import (
	"testing"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// WantPlainOwner checks that db connects as the owner of its database and store, who is neither a superuser nor a member
// of another role, such as pg_monitor.
func WantPlainOwner(t testing.TB, db pgsql.DB) {
	t.Helper()
	const sql = `
SELECT NOT (r.rolsuper OR r.rolbypassrls OR r.rolcreaterole OR r.rolreplication) AND NOT EXISTS (SELECT FROM pg_auth_members WHERE member = r.oid)
       AND r.oid = (SELECT datdba FROM pg_database WHERE datname = current_database())
       AND r.oid = ALL (SELECT relowner FROM pg_class WHERE relnamespace = 'daybook'::regnamespace)
  FROM pg_roles r WHERE r.rolname = session_user`
	if !QueryValue[bool](t, db, sql) {
		t.Errorf("the role %q is not a plain owner", QueryValue[string](t, db, "SELECT session_user"))
	}
}
