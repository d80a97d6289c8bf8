//go:build unix

package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func startServer(t testing.TB) *pgserver.Server {
	t.Helper()
	server, err := pgserver.Start(context.Background(), pgserver.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server
}

func connectPool(t testing.TB, url string) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(context.Background(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

func databaseURL(t testing.TB, serverURL, name string) string {
	t.Helper()
	u, err := url.Parse(serverURL)
	if err != nil {
		t.Fatal(err)
	}
	u.Path = "/" + name
	return u.String()
}

// runClientProgram runs a PostgreSQL client program from the server's installation.
func runClientProgram(t testing.TB, server *pgserver.Server, program string, args ...string) {
	t.Helper()
	path := filepath.Join(server.Binaries().Dir, program)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("this test needs %s of the PostgreSQL client programs: %v", program, err)
	}
	if out, err := exec.CommandContext(t.Context(), path, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", program, err, out)
	}
}

func openWithoutLogging(pool *pgxpool.Pool) (*pgstore.Store, error) {
	return pgstore.New(context.Background(), pool, pgstore.Config{Logger: slog.New(slog.DiscardHandler)})
}

func TestRestoredCopiedAndStandbyDatabases(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	from, to := startServer(t), startServer(t)
	t.Run("dump and restore", func(t *testing.T) { testDumpAndRestore(t, from, to) })
	t.Run("copy", func(t *testing.T) { testCopiedDatabase(t, to) })
	t.Run("standby", func(t *testing.T) { testStandby(t, from) })
}

// New detects a dump that was restored to another cluster. The store works again after SetEpoch.
func testDumpAndRestore(t *testing.T, from, to *pgserver.Server) {
	t.Helper()
	source := connectPool(t, from.URL())
	if err := postgres.Migrate(t.Context(), source, postgres.MigrateConfig{RangeSize: 1000}); err != nil {
		t.Fatal(err)
	}
	store := openStore(t, source, pgstore.Config{})
	n := testscale.N(1000)
	var old eventstore.AppendResult
	for range n {
		old = mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("x")))
	}
	checkpoint := safeHead(t, store)
	dump := filepath.Join(t.TempDir(), "dump")
	runClientProgram(t, from, "pg_dump", "--format=custom", "--file="+dump, "--dbname="+from.URL())

	for name, action := range map[string]pgstore.EpochAction{"keep": pgstore.EpochKeep, "new": pgstore.EpochNew} {
		admin := connectPool(t, to.URL())
		mustExec(t, admin, `CREATE DATABASE restored_`+name)
		pool := connectPool(t, databaseURL(t, to.URL(), "restored_"+name))
		runClientProgram(t, to, "pg_restore", "--exit-on-error", "--dbname="+pool.Config().ConnString(), dump)

		_, err := openWithoutLogging(pool)
		var history *eventstore.HistoryError
		if !errors.As(err, &history) || !strings.Contains(history.Remedy, "daybook epoch keep") || !strings.Contains(history.Remedy, "daybook epoch new") {
			t.Fatalf("%s: got %v, want a HistoryError that names both remedies", name, err)
		}
		info, err := pgstore.ReadEpoch(t.Context(), pool, "")
		if err != nil || info.Epoch != store.Epoch() || info.MadeFor == info.Found {
			t.Errorf("%s: before SetEpoch: got %+v, %v, want the old epoch, not settled", name, info, err)
		}
		// A logical copy leaves the sequence behind the rows.
		mustExec(t, pool, `SELECT setval('daybook.log_position', 1)`)
		if info, err = pgstore.SetEpoch(t.Context(), pool, "", action); err != nil || info.MadeFor != info.Found {
			t.Fatalf("%s: SetEpoch: %+v, %v", name, info, err)
		}
		if (info.Epoch == store.Epoch()) != (action == pgstore.EpochKeep) {
			t.Errorf("%s: got epoch %s after %s, want a change only with EpochNew", name, info.Epoch, store.Epoch())
		}
		restored := openStore(t, pool, pgstore.Config{})
		result := mustAppend(t, restored, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("new")))
		page, err := restored.Log().ReadPage(t.Context(), checkpoint, eventstore.Filter{}, 10)
		if err != nil || len(page.Events) != 1 || string(page.Events[0].Data) != "new" {
			t.Errorf("%s: got %d events after the checkpoint, %v, want only the new one", name, len(page.Events), err)
		}
		if got := len(logEvents(t, restored, eventstore.Position{})); got != n+1 {
			t.Errorf("%s: %d events, want %d", name, got, n+1)
		}
		_, err = old.Token.Merge(result.Token)
		if kept := action == pgstore.EpochKeep; (err == nil) != kept || !kept && !errors.Is(err, eventstore.ErrHistory) {
			t.Errorf("%s: merging old and new tokens: got %v, want ErrHistory only with EpochNew", name, err)
		}
	}
}

// A copy within one cluster also counts as a different history.
func testCopiedDatabase(t *testing.T, server *pgserver.Server) {
	t.Helper()
	admin := connectPool(t, server.URL())
	mustExec(t, admin, `CREATE DATABASE original`)
	original, err := pgxpool.New(t.Context(), databaseURL(t, server.URL(), "original"))
	if err != nil {
		t.Fatal(err)
	}
	err = postgres.Migrate(t.Context(), original, postgres.MigrateConfig{})
	original.Close()
	if err != nil {
		t.Fatal(err)
	}
	await(t, "the connections to close", func() bool {
		_, err = admin.Exec(context.Background(), `CREATE DATABASE copy TEMPLATE original`)
		return err == nil
	})
	pool := connectPool(t, databaseURL(t, server.URL(), "copy"))
	if _, err := openWithoutLogging(pool); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("got %v, want a HistoryError", err)
	}
	if _, err := openWithoutLogging(connectPool(t, databaseURL(t, server.URL(), "original"))); err != nil {
		t.Errorf("the original: %v", err)
	}
}

// Health reports an epoch that changed while the process was running.
func TestHealthNoticesANewEpoch(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	if h := store.Health(t.Context()); !h.Ready {
		t.Fatalf("got health %+v, want ready", h)
	}
	if _, err := pgstore.SetEpoch(t.Context(), pool, "", pgstore.EpochNew); err != nil {
		t.Fatal(err)
	}
	if h := store.Health(t.Context()); h.Ready || h.State != "moved" || !strings.Contains(h.Reason, "restart") {
		t.Errorf("got health %+v, want state \"moved\" and advice to restart", h)
	}
}

// A standby cannot see the writers' locks, so it cannot compute a safe head. New rejects it.
func testStandby(t *testing.T, primary *pgserver.Server) {
	t.Helper()
	pool := connectPool(t, primary.URL())
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}); err != nil {
		t.Fatal(err)
	}
	standby := connectPool(t, startStandby(t, primary))
	await(t, "the standby to have the store", func() bool {
		var n int
		err := standby.QueryRow(context.Background(), `SELECT count(*) FROM daybook.migrations`).Scan(&n)
		return err == nil && n == pgstore.Latest()
	})
	for _, pooler := range []bool{false, true} {
		_, err := pgstore.New(t.Context(), standby, pgstore.Config{TransactionPooler: pooler, Logger: slog.New(slog.DiscardHandler)})
		if !errors.Is(err, postgres.ErrStandby) {
			t.Errorf("pooler %v: got %v, want ErrStandby", pooler, err)
		}
	}
	if _, err := openWithoutLogging(pool); err != nil {
		t.Errorf("the primary: %v", err)
	}
}

// startStandby starts a streaming standby of primary and returns its URL.
func startStandby(t testing.TB, primary *pgserver.Server) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "daybook-standby-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	attributes := &syscall.SysProcAttr{Setpgid: true}
	if os.Getuid() == 0 { // a server refuses to run as root
		who, err := user.Lookup("postgres")
		if err != nil {
			if who, err = user.Lookup("nobody"); err != nil {
				t.Fatal(err)
			}
		}
		uid, uidErr := strconv.Atoi(who.Uid)
		gid, gidErr := strconv.Atoi(who.Gid)
		if err := errors.Join(uidErr, gidErr, os.Chown(dir, uid, gid)); err != nil {
			t.Fatal(err)
		}
		attributes.Credential = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	program := func(name string, args ...string) *exec.Cmd {
		path := filepath.Join(primary.Binaries().Dir, name)
		if _, err := os.Stat(path); err != nil {
			t.Fatalf("this test needs %s of the PostgreSQL programs: %v", name, err)
		}
		cmd := exec.Command(path, args...)
		cmd.SysProcAttr, cmd.Dir = attributes, dir
		return cmd
	}
	data := filepath.Join(dir, "data")
	if out, err := program("pg_basebackup", "--pgdata="+data, "--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--dbname="+primary.URL()).CombinedOutput(); err != nil {
		t.Fatalf("pg_basebackup: %v\n%s", err, out)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := free.Addr().(*net.TCPAddr).Port
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	// A standby needs limits at least as high as the primary's.
	server := program("postgres", "-D", data, "-p", strconv.Itoa(port), "-c", "listen_addresses=127.0.0.1", "-c", "unix_socket_directories=",
		"-c", "hot_standby=on", "-c", "max_connections=300", "-c", "max_prepared_transactions=100", "-c", "fsync=off")
	var log strings.Builder
	server.Stdout, server.Stderr = &log, &log
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGQUIT) // An error means that the server has already exited.
		_ = server.Wait()
	})
	u, err := url.Parse(primary.URL())
	if err != nil {
		t.Fatal(err)
	}
	u.Host = fmt.Sprintf("127.0.0.1:%d", port)
	await(t, "the standby to answer", func() bool {
		conn, err := pgx.Connect(context.Background(), u.String())
		return err == nil && conn.Close(context.Background()) == nil
	})
	return u.String()
}
