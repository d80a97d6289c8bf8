package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/development"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func devCommandLine(url string, program ...string) []string {
	return append([]string{"dev", "--database", url, "--listen", "127.0.0.1:0", "--"}, program...)
}

// runDev runs a program with `daybook dev`.
func runDev(ctx context.Context, url string, program ...string) (out, errOut string, err error) {
	var o, e livetest.LogBuffer
	cmd := rootCommand(&settings{out: &o, errOut: &e})
	cmd.SetArgs(devCommandLine(url, program...))
	err = cmd.ExecuteContext(ctx)
	return o.String(), e.String(), err
}

func isDevelopment(t *testing.T, pool *pgxpool.Pool) bool {
	t.Helper()
	marked, err := development.IsMarked(t.Context(), pool)
	livetest.Check(t, err)
	return marked
}

func TestDevRunsAProgramBesideTheConsole(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	url := pgtest.URL(pool)
	out, errOut, err := runDev(t.Context(), url, "sh", "-c", `echo "$DAYBOOK_DATABASE_URL"; exit 7`)
	if out != url+"\n" || exitCode(err) != 7 {
		t.Errorf("got the output %q and the error %v, want the URL and exit code 7", out, err)
	}
	if password := pool.Config().ConnConfig.Password; password != "" && strings.Contains(errOut, password) {
		t.Errorf("the password of the user's own database was printed:\n%s", errOut)
	}
	_, _, err = runDev(t.Context(), url, "no-such-program")
	apptest.WantError(t, err, "run the program", "no-such-program", "daybook dev -- go run .")
	_, err = run(t, "dev", "go", "run", ".")
	apptest.WantError(t, err, `unknown command "go"`, "daybook dev -- go run .")

	// The inner shell stands for the program that `go run` starts.
	var log livetest.LogBuffer
	stop := livetest.Start(t, func(ctx context.Context) error {
		cmd := rootCommand(&settings{out: &log, errOut: &log})
		cmd.SetArgs(devCommandLine(url, "sh", "-c", `sh -c 'trap "echo interrupted; exit" INT; echo started; while :; do sleep 1; done'; true`))
		return cmd.ExecuteContext(ctx)
	})
	livetest.Eventually(t, "the program starts", func() bool { return strings.Contains(log.String(), "started") })
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Get(regexp.MustCompile(`http://127.0.0.1:\d+/\w+/`).FindString(log.String()) + "streams")
	livetest.Check(t, err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	livetest.Check(t, err)
	wantContains(t, string(page), ">Development</span>")
	stop()
	wantContains(t, log.String(), "interrupted")
}

func TestOnlyAnEmptyDatabaseIsMarked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	url := pgtest.URL(pool)
	wantStatus := func(marked bool) {
		t.Helper()
		text, err := run(t, "status", "--database", url)
		livetest.Check(t, err)
		out, err := run(t, "status", "--database", url, "-o", "json")
		livetest.Check(t, err)
		var status struct{ Development bool }
		livetest.Check(t, json.Unmarshal([]byte(out), &status))
		if status.Development != marked || strings.Contains(text, "for development") != marked {
			t.Errorf("development is %t in the JSON, want %t there and in:\n%s", status.Development, marked, text)
		}
	}
	wantStatus(false)
	_, err := run(t, "dev", "url", "--database", url)
	livetest.Check(t, err)
	wantStatus(true)

	app := apptest.New(t, pool, apptest.RegisterShop)
	livetest.Check(t, app.Migrate(t.Context()))
	apptest.PlaceOrder(t, app, "1")
	_, err = run(t, "dev", "url", "--database", url)
	livetest.Check(t, err)
	_, err = run(t, "dev", "unmark", "--database", url)
	livetest.Check(t, err)
	wantStatus(false)

	for _, schema := range []string{"daybook", "another"} { // the events of any store count
		out, err := run(t, "dev", "--schema", schema, "--database", url, "--", "echo", "ran")
		apptest.WantError(t, err, `its store "daybook" has events`)
		if exitCode(err) != exitRefused || out != "" || isDevelopment(t, pool) {
			t.Errorf("with events: exit code %d and the output %q, want a refusal", exitCode(err), out)
		}
	}
}

func TestMarkWaitsForAnAppendInFlight(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	app := apptest.New(t, pool, apptest.RegisterShop)
	livetest.Check(t, app.Migrate(t.Context()))
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = app.WithTx(tx).Send(t.Context(), "1", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	marked := make(chan error, 1)
	go func() { marked <- development.Mark(t.Context(), pool) }()
	livetest.Until(t, pool, "the mark waits", `SELECT EXISTS (SELECT FROM pg_locks
 WHERE NOT granted AND relation = 'daybook.events'::regclass AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))`)
	livetest.Check(t, tx.Commit(t.Context()))
	apptest.WantError(t, <-marked, "has events")
}

func TestRestoredDumpIsNotMarked(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	source, restored := pgtest.New(t), pgtest.Empty(t)
	livetest.Check(t, development.Mark(t.Context(), source))
	binaries, err := pgserver.FindBinaries(t.Context())
	livetest.Check(t, err)
	dump := filepath.Join(t.TempDir(), "dump")
	for _, argv := range [][]string{
		{"pg_dump", "--format=custom", "--file=" + dump, "--dbname=" + pgtest.URL(source)},
		{"pg_restore", "--dbname=" + pgtest.URL(restored), dump},
	} {
		if out, err := exec.CommandContext(t.Context(), filepath.Join(binaries[0].Dir, argv[0]), argv[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", argv[0], err, out)
		}
	}
	if version, err := pgstore.SchemaVersion(t.Context(), restored, ""); version == 0 || isDevelopment(t, restored) {
		t.Errorf("the copy has schema version %d (error %v), want a store that is not for development", version, err)
	}
}

func TestDevGivesEachModuleADatabase(t *testing.T) {
	testscale.Long(t)
	t.Setenv(pgserver.RunVariable, "")
	t.Setenv("DAYBOOK_SERVER_DIR", serverDir(t))
	t.Cleanup(func() {
		_, err := pgserver.StopPersistent(context.Background(), "")
		livetest.Check(t, err)
	})
	local := func(args ...string) (string, error) {
		var out livetest.LogBuffer
		cmd := rootCommand(&settings{out: &out, errOut: io.Discard})
		cmd.SetArgs(args)
		err := cmd.ExecuteContext(t.Context())
		return out.String(), err
	}
	for module, database := range map[string]string{"example.com/shop": "example_com_shop", "daybook": "daybook_dev"} {
		t.Chdir(t.TempDir())
		livetest.Check(t, exec.CommandContext(t.Context(), "go", "mod", "init", module).Run())
		out, err := local("dev", "--listen", "127.0.0.1:0", "--", "printenv", pgserver.RunVariable)
		livetest.Check(t, err)
		wantContains(t, out, "@127.0.0.1:", "/"+database)
		url, err := local("dev", "url")
		livetest.Check(t, err)
		out, err = local("status", "--database", strings.TrimSpace(url))
		livetest.Check(t, err)
		wantContains(t, out, "for development")
		out, err = local("reset", "--confirm", database, "--database", strings.TrimSpace(url))
		livetest.Check(t, err)
		wantContains(t, out, "/"+database+" is a development database", "Dropped:")
	}
	out, err := local("dev", "stop")
	livetest.Check(t, err)
	wantContains(t, out, "stopped the development server")
}

// serverDir returns a directory that the server's user can enter, which under root is another user.
func serverDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "daybook-dev-")
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, os.RemoveAll(dir)) })
	livetest.Check(t, os.Chmod(dir, 0o711))
	return dir
}

// A database on 127.0.0.1 may be the end of a tunnel, before or after the first deployment has migrated it.
func TestVariableNeverMarksADatabase(t *testing.T) {
	empty := pgtest.Empty(t)
	deployed := pgtest.New(t)
	for _, pool := range []*pgxpool.Pool{empty, deployed} {
		t.Setenv(pgserver.RunVariable, pgtest.URL(pool))
		for _, args := range [][]string{{"dev", "url"}, {"dev", "--listen", "127.0.0.1:0", "--", "echo", "ran"}} {
			out, err := run(t, args...)
			apptest.WantError(t, err, pgserver.RunVariable, "is not a development database", "--database")
			if exitCode(err) != exitRefused || out != "" || isDevelopment(t, pool) {
				t.Errorf("%q: exit code %d and the output %q, want a refusal", args, exitCode(err), out)
			}
		}
	}
	if objects := catalogOf(t, empty); len(objects) > 0 {
		t.Errorf("the refused commands have created %q", objects)
	}
	_, err := run(t, "dev", "url", "--database", pgtest.URL(deployed))
	livetest.Check(t, err)
	out, err := run(t, "dev", "url")
	livetest.Check(t, err)
	wantContains(t, out, pgtest.URL(deployed))
}
