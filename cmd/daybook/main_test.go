package main

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// newestVersion returns the current schema version, which is the number of migration files.
func newestVersion(t *testing.T) string {
	t.Helper()
	files, err := filepath.Glob("../../eventstore/postgres/migrations/*.sql")
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d migrations: %v", len(files), err)
	}
	return strconv.Itoa(len(files))
}

func TestMigrateReportsDatabaseAndResult(t *testing.T) {
	testscale.Long(t)
	t.Setenv(pgserver.RunVariable, "")
	cfg := pgtest.Empty(t).Config().ConnConfig
	url := fmt.Sprintf("postgres://%s:%s@%s:%d/%s", cfg.User, cfg.Password, cfg.Host, cfg.Port, cfg.Database)
	in := fmt.Sprintf(", in %s:%d/%s", cfg.Host, cfg.Port, cfg.Database)
	newest := newestVersion(t)
	for _, c := range []struct {
		variable string
		args     []string
		want     string
	}{
		{"", []string{"migrate", "--database", url}, `schema "daybook" installed, version ` + newest + in},
		{url, []string{"migrate"}, `schema "daybook" is up to date, version ` + newest + in},
		{url, []string{"migrate", "--schema", "other"}, `schema "other" installed, version ` + newest + in},
	} {
		t.Setenv(pgserver.RunVariable, c.variable)
		out, err := run(t, c.args...)
		if err != nil || lastLine(out) != c.want {
			t.Errorf("%s: %v\n got %s\nwant %s", c.args, err, lastLine(out), c.want)
		}
		if cfg.Password != "" && strings.Contains(out, cfg.Password) {
			t.Errorf("%s shows the password", c.args)
		}
	}
	if got, want := describeMigration(1, 3), "updated from version 1 to 3"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEpochNewChangesTheEpoch(t *testing.T) {
	pool := pgtest.New(t)
	url := pgtest.URL(pool)
	before, err := pgstore.ReadEpoch(t.Context(), pool, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(pgserver.RunVariable, url)
	if out, err := run(t, "epoch"); err != nil || !strings.Contains(out, before.Epoch.String()) {
		t.Errorf("epoch: got %v, want the unchanged epoch:\n%s", err, out)
	}
	if out, err := run(t, "epoch", "new", "--no-erasures"); err != nil || strings.Contains(out, before.Epoch.String()) {
		t.Errorf("epoch new with the variable set: got %v, want a new epoch:\n%s", err, out)
	}
}

func TestConnectErrorGivesRemedy(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	livetest.Check(t, err)
	defer l.Close()
	go func() { // hangs up, like a proxy whose server is down
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_ = conn.Close()
		}
	}()
	url := "postgres://ann:secret@" + l.Addr().String() + "/shop"
	t.Setenv(pgserver.RunVariable, url)
	for source, args := range map[string][]string{pgserver.RunVariable: {"status"}, "--database": {"status", "--database", url}} {
		_, err := run(t, args...)
		text := fmt.Sprint(err)
		wantContains(t, text, "cannot connect to "+l.Addr().String()+"/shop", "check that PostgreSQL is running and that "+source+" is correct")
		if exitCode(err) != 1 || strings.Contains(text, "unset") || strings.Contains(text, "pgserver") || strings.Contains(text, "secret") {
			t.Errorf("got exit code %d and %q, want 1 and no password or development hint", exitCode(err), text)
		}
	}
}

func TestCommandsWaitForAServerThatIsStarting(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	livetest.Check(t, err)
	defer l.Close()
	go func() {
		for _, code := range []string{"57P03", "57P03", "3D000"} { // starting up, then an unknown database
			conn, err := l.Accept()
			if err != nil {
				return
			}
			backend := pgproto3.NewBackend(conn, conn)
			_, _ = backend.ReceiveStartupMessage()
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: code})
			_ = backend.Flush()
			_ = conn.Close()
		}
	}()
	t.Setenv(pgserver.RunVariable, "postgres://ann@"+l.Addr().String()+"/shop?sslmode=disable")
	_, err = run(t, "migrate")
	wantContains(t, fmt.Sprint(err), "3D000")
}

func TestCommandsReportMissingStore(t *testing.T) {
	t.Parallel()
	url := pgtest.URL(pgtest.Empty(t))
	for _, args := range [][]string{{"status"}, {"check"}, {"epoch"}, {"epoch", "keep"}, {"epoch", "new"}} {
		_, err := run(t, append(args, "--database", url)...)
		if err == nil || !strings.Contains(err.Error(), `no Daybook store in schema "daybook"`) {
			t.Errorf("%v: got %v, want an error about the missing store", args, err)
		}
	}
}

func TestStatusNamesOpenAppend(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	pool := pgtest.New(t)
	url := pool.Config().ConnString()
	store := livetest.Store(t, pool, pgstore.Config{})
	event := eventstore.EventData{Type: "account.opened", Data: []byte("x")}
	if _, err := store.Append(ctx, eventstore.To(eventstore.NewStreamID("account", "1"), eventstore.NoStream, event)); err != nil {
		t.Fatal(err)
	}
	out, err := run(t, "status", "--database", url)
	if err != nil {
		t.Fatal(err)
	}
	newest := newestVersion(t)
	for _, want := range []string{`schema      "daybook", version ` + newest, store.Epoch().String(), "safe head   1 of 1", "consumers   none"} {
		if !strings.Contains(out, want) {
			t.Errorf("status lacks %q:\n%s", want, out)
		}
	}
	if strings.Contains(out, "held by") {
		t.Errorf("status names a holder although no append is open:\n%s", out)
	}

	tx, err := pool.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(ctx) }()
	if _, err := livetest.InTx(store, tx).Append(ctx, eventstore.To(eventstore.NewStreamID("account", "2"), eventstore.NoStream, event)); err != nil {
		t.Fatal(err)
	}
	out, err = run(t, "status", "--database", url)
	if err != nil || !strings.Contains(out, "held by     process ") {
		t.Errorf("status does not name the holder: %v\n%s", err, out)
	}
}

func TestOnlyALastingHolderGetsARemedy(t *testing.T) {
	for remedy, b := range map[string]postgres.Blocker{"pg_terminate_backend": {PID: 7}, "ROLLBACK PREPARED": {Prepared: "x"}} {
		for age, want := range map[time.Duration]bool{3 * time.Millisecond: false, 29 * time.Second: false, 30 * time.Second: true} {
			b.Age = age
			if got := describeHolder(b); strings.Contains(got, remedy) != want || !strings.Contains(got, age.String()) {
				t.Errorf("after %s: got %q, want a remedy: %t", age, got, want)
			}
		}
	}
}

func TestMigrateIsForwardOnly(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	url := pgtest.Empty(t).Config().ConnString()
	if _, err := run(t, "status", "--database", url); err == nil || !strings.Contains(err.Error(), "run `daybook migrate`") {
		t.Errorf("status before migrate: got %v, want advice to migrate", err)
	}
	for _, want := range []string{"installed", "up to date"} {
		if out, err := run(t, "migrate", "--database", url); err != nil || !strings.Contains(out, want) {
			t.Fatalf("migrate: %v, want %q\n%s", err, want, out)
		}
	}
	if _, err := run(t, "migrate", "down", "--database", url); err == nil || !strings.Contains(err.Error(), "forward only") {
		t.Errorf("migrate down: %v, want a refusal", err)
	}
	if out, err := run(t, "check", "--database", url); err != nil || out != "no defects\n" {
		t.Errorf("check: got %v and %q, want no defects", err, out)
	}
}

func TestMissingPrivilegeNamesTheRemedy(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, "ALTER DATABASE "+pgsql.Quote(pool.Config().ConnConfig.Database)+" SET role = pg_database_owner") // which owns no table
	for _, command := range []string{"status", "migrate", "check", "worker list", "command list", "tenant list", "projection list"} {
		_, err := run(t, append(strings.Fields(command), "--database", pgtest.URL(pool))...)
		if err == nil || strings.Count(err.Error(), "daybook grants") != 1 {
			t.Errorf("%s: got %v, want one advice to apply the grants", command, err)
		}
	}
}

func TestEpochConfirmsMovedStore(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	pool := pgtest.New(t)
	url := pool.Config().ConnString()
	livetest.Exec(t, pool, `UPDATE daybook.store SET system_identifier = system_identifier + 1`)
	if _, err := run(t, "status", "--database", url); err == nil || !strings.Contains(err.Error(), "epoch new") {
		t.Errorf("status of a moved store: %v, want the remedy", err)
	}
	before, err := pgstore.ReadEpoch(ctx, pool, "")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := run(t, "epoch", "keep", "--database", url); err != nil || !strings.Contains(out, before.Epoch.String()) {
		t.Errorf("epoch keep: got %v, want the same epoch:\n%s", err, out)
	}
	if out, err := run(t, "epoch", "new", "--no-erasures", "--database", url); err != nil || strings.Contains(out, before.Epoch.String()) {
		t.Errorf("epoch new kept the epoch: %v\n%s", err, out)
	}
}

func TestCheckFindsManuallyInsertedEvent(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	const insert = `INSERT INTO daybook.events (version, id, partition, stream_id, type, data)
		VALUES (1, gen_random_uuid(), daybook.partition_of('account-9', 64), 'account-9', 'account.opened', '')`
	livetest.Exec(t, pool, insert)
	out, err := run(t, "check", "--database", pool.Config().ConnString())
	if err == nil || !strings.Contains(out, `stream "account-9": has events but no head`) {
		t.Errorf("check: got %v, want a defect:\n%s", err, out)
	}
}
