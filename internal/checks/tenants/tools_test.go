package tenants

import (
	"context"
	"net/url"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The test has a server of its own, because its roles would be findings in every database.
func TestBackupsAndSubscriptionsCopyAllTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, err := pgserver.Start(t.Context(), pgserver.Options{Settings: map[string]string{"wal_level": "logical", "wal_retrieve_retry_interval": "50ms"}})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, server.Close()) })
	address := func(role, database string) string {
		u, err := url.Parse(server.URL())
		livetest.Check(t, err)
		if u.Path = "/" + database; role != "" {
			u.User = url.UserPassword(role, role)
		}
		return u.String()
	}
	connect := func(role, database string) *pgxpool.Pool {
		cfg, err := pgxpool.ParseConfig(address(role, database))
		livetest.Check(t, err)
		return livetest.Connect(t, cfg)
	}
	super := connect("", "postgres")
	livetest.Exec(t, super, "CREATE ROLE owner LOGIN PASSWORD 'owner'; GRANT CREATE ON DATABASE postgres TO owner")
	totals := meterTotals(1)
	sums := forgetfulSums()
	totals.Inline, sums.Inline = true, true
	app := confinedApp(t, connect("owner", "postgres"), totals, sums)
	livetest.Check(t, app.Migrate(t.Context()))
	for _, tenant := range []string{"acme", "globex"} {
		viewsSend(t, apptest.AddTenant(t, app, tenant), app, "m", meterRead{meterStart, 1})
	}

	dump := func(role string, flags ...string) (complete bool) {
		flags = append(flags, "--data-only", "--table=readmodels.totals_v1", "--dbname="+address(role, "postgres"))
		out, err := exec.CommandContext(t.Context(), filepath.Join(server.Binaries().Dir, "pg_dump"), flags...).Output()
		return err == nil && strings.Contains(string(out), "\nacme\t") && strings.Contains(string(out), "\nglobex\t")
	}
	livetest.Exec(t, super, "CREATE ROLE backup LOGIN PASSWORD 'backup' IN ROLE pg_read_all_data")
	found, err := app.Findings(t.Context())
	if err != nil || len(found) != 1 || found[0].ID() != "backup-denied:backup" {
		t.Fatalf("got %v, %v, want a finding for the role backup", found, err)
	}
	if dump("backup") || !dump("backup", "--enable-row-security") {
		t.Error("want pg_dump as backup to fail, and to copy both tenants with --enable-row-security")
	}
	if !dump("owner") {
		t.Error("pg_dump as the owner does not copy both tenants")
	}
	grant, _, _ := strings.Cut(strings.TrimPrefix(found[0].Remedy, "run "), ";")
	livetest.Exec(t, super, grant)
	if wantFindings(t, app); !dump("backup") {
		t.Errorf("pg_dump fails after %s", grant)
	}

	// A restored copy confines its handlers and its SQL views before any Migrate.
	archive := filepath.Join(t.TempDir(), "archive")
	livetest.Exec(t, super, "CREATE DATABASE restored OWNER owner")
	for _, command := range [][]string{
		{"pg_dump", "--format=custom", "--file=" + archive, "--dbname=" + address("owner", "postgres")},
		{"pg_restore", "--exit-on-error", "--dbname=" + address("owner", "restored"), archive},
	} {
		if out, err := exec.CommandContext(t.Context(), filepath.Join(server.Binaries().Dir, command[0]), command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command[0], err, out)
		}
	}
	restored := connect("owner", "restored")
	for _, view := range []string{"readmodels.totals", "readmodels.sums", `"sums_v1$".sums`} {
		wantNoTenant(t, restored, "TABLE "+view)
		wantNumber(t, daybook.WithTenant(t.Context(), "acme"), app.SQL(restored), "SELECT count(*) FROM "+view, 1)
	}

	livetest.Exec(t, super, `
CREATE ROLE copier LOGIN REPLICATION PASSWORD 'copier';
GRANT USAGE ON SCHEMA readmodels TO copier;
GRANT SELECT ON readmodels.totals_v1 TO copier;
CREATE PUBLICATION totals FOR TABLE readmodels.totals_v1`)
	livetest.Exec(t, super, "CREATE DATABASE reports")
	livetest.Exec(t, super, "SELECT pg_create_logical_replication_slot('totals', 'pgoutput')") // a subscriber on the same server cannot
	reports := connect("", "reports")
	livetest.Exec(t, reports, "CREATE SCHEMA readmodels; CREATE TABLE readmodels.totals_v1 (tenant text, key text, value bigint)")
	livetest.Exec(t, reports, "CREATE SUBSCRIPTION totals CONNECTION '"+address("copier", "postgres")+"' PUBLICATION totals WITH (create_slot = false)")
	t.Cleanup(func() { _, _ = reports.Exec(context.Background(), "ALTER SUBSCRIPTION totals DISABLE") })
	livetest.Eventually(t, "the first copy ends", func() bool {
		return livetest.QueryValue[bool](t, reports, "SELECT EXISTS (SELECT FROM pg_subscription_rel WHERE srsubstate IN ('f', 's', 'r'))")
	}, server.LastMessages)
	if n := livetest.QueryValue[int](t, reports, "SELECT count(*) FROM readmodels.totals_v1"); n != 2 {
		t.Errorf("the first copy has %d rows, want those of both tenants", n)
	}
}
