package main

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

func unsetenv(t *testing.T, names ...string) {
	for _, name := range names {
		t.Setenv(name, "") // restores the variable after the test
		livetest.Check(t, os.Unsetenv(name))
	}
}

func TestCommandsNeedADatabase(t *testing.T) {
	server := filepath.Join(t.TempDir(), "server")
	t.Setenv("DAYBOOK_SERVER_DIR", server)
	const line = "export DAYBOOK_DATABASE_URL=$(go tool daybook dev url)"
	for _, command := range []string{
		"migrate", "check", "status", "reset", "console", "epoch", "epoch new", "search 812", "tail", "event list", "stream show order-1", "tags list",
		"worker list", "command list", "schedule list", "tenant list", "projection list", "deadletter list", "erasure list", "saga list checkout",
		"saga retry checkout 1 --reason x", "dev unmark",
	} {
		unsetenv(t, pgserver.RunVariable, shardsVariable)
		wantRun(t, command, 1, "no database", line)
		wantRun(t, command+" --database=", 1, "--database is empty")
		t.Setenv(pgserver.RunVariable, "")
		wantRun(t, command, 1, "DAYBOOK_DATABASE_URL is empty", line)
		t.Setenv(pgserver.RunVariable, "not a URL")
		wantRun(t, command+" --schema=", 1, "--schema is empty")
		t.Setenv(shardsVariable, " ")
		wantRun(t, command, 1, "DAYBOOK_SHARD_URLS is empty")
	}
	if _, err := os.Stat(server); !os.IsNotExist(err) {
		t.Errorf("got %v, want no directory of a development server", err)
	}
	for _, command := range []string{"version", "grants --role app", "migrate --print"} {
		wantRun(t, command, 0)
	}
}

func TestURLMustNameServerAndDatabase(t *testing.T) {
	unsetenv(t, "PGHOST", "PGPORT", "PGDATABASE", "PGSERVICE")
	defaults, err := pgconn.ParseConfig("")
	livetest.Check(t, err)
	check := func(text, want string) {
		t.Helper()
		if _, err := poolConfig(text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	for _, text := range []string{" ", "postgres://", "postgres:///shop", "postgres://app@:5432/shop", "dbname=shop", "host=db, dbname=shop"} {
		check(text, "names no host")
	}
	for _, text := range []string{"postgres://app@db", "postgres://app@db/?sslmode=disable", "host=db"} {
		check(text, "names no database")
	}
	for _, text := range []string{
		"postgres://localhost/shop", "postgres://a,b/shop", "host=db dbname=shop",
		"postgres:///shop?host=" + defaults.Host, "postgres:///shop?host=" + url.QueryEscape(defaults.Host),
	} {
		check(text, "<nil>")
	}
	t.Setenv("PGHOST", defaults.Host)
	t.Setenv("PGDATABASE", "shop")
	check("postgres://", "<nil>")
}
