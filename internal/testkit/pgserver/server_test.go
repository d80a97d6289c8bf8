//go:build unix

package pgserver_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func startIn(t *testing.T, dir string, opts pgserver.Options) *pgserver.Server {
	t.Helper()
	opts.Dir = dir
	s, err := pgserver.Start(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func query(t *testing.T, url, sql string) string {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	var text string
	if err := conn.QueryRow(t.Context(), sql).Scan(&text); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return text
}

func exec(t *testing.T, url, sql string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// accessibleDir returns a temporary directory that the server's user can enter.
func accessibleDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for _, d := range []string{dir, filepath.Dir(dir)} {
		if err := os.Chmod(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func entries(t *testing.T, dir string) []string {
	t.Helper()
	all, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range all {
		names = append(names, e.Name())
	}
	return names
}

func TestCommitsSurviveKill(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := startIn(t, accessibleDir(t), pgserver.Options{Fsync: true})
	url, pid := s.URL(), s.PID()
	exec(t, url, `CREATE TABLE kept AS SELECT 'yes' AS text`)

	if err := s.Kill(); err != nil {
		t.Fatal(err)
	}
	if s.PID() != 0 {
		t.Errorf("PID is %d after Kill", s.PID())
	}
	if conn, err := pgx.Connect(t.Context(), url); err == nil {
		conn.Close(t.Context())
		t.Error("a killed server accepted a connection")
	}
	if err := s.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	if s.URL() != url || s.PID() == pid || s.PID() == 0 {
		t.Errorf("after Restart: same URL: %v, PID %d, previous PID %d; want the same URL and a new PID", s.URL() == url, s.PID(), pid)
	}
	if got := query(t, url, `SELECT text FROM kept`); got != "yes" {
		t.Errorf("got %q, want the committed row", got)
	}

	// Restart also works after the test has signalled the process itself.
	if err := syscall.Kill(s.PID(), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := s.Restart(t.Context()); err != nil {
		t.Fatalf("Restart after SIGKILL: %v", err)
	}
	// Restart also works on a running server.
	if err := s.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := query(t, url, `SELECT text FROM kept`); got != "yes" {
		t.Errorf("got %q, want the committed row", got)
	}
}

func TestServerSettings(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := startIn(t, accessibleDir(t), pgserver.Options{Settings: map[string]string{"wal_level": "logical", "max_connections": "50"}})
	for setting, want := range map[string]string{
		"listen_addresses": "127.0.0.1", "unix_socket_directories": "", "fsync": "off",
		"max_prepared_transactions": "100", "wal_level": "logical", "max_connections": "50",
	} {
		if got := query(t, s.URL(), "SHOW "+setting); got != want {
			t.Errorf("%s is %q, want %q", setting, got, want)
		}
	}
	if !strings.HasPrefix(query(t, s.URL(), "SHOW server_version"), s.Version()) {
		t.Errorf("Version() = %s, which does not match server_version", s.Version())
	}
	// The password is stored as a SCRAM verifier with one iteration, which keeps connecting cheap.
	if got := query(t, s.URL(), "SELECT rolpassword FROM pg_authid WHERE rolname = current_user"); !strings.HasPrefix(got, "SCRAM-SHA-256$1:") {
		t.Errorf("got stored password %q, want a SCRAM verifier with one iteration", got)
	}
	if got := query(t, s.URL(), "SELECT string_agg(DISTINCT auth_method, ' ') FROM pg_hba_file_rules"); got != "scram-sha-256" {
		t.Errorf("got authentication method %s, want scram-sha-256", got)
	}
	wrong := strings.Replace(s.URL(), "postgres:", "postgres:x", 2)
	if conn, err := pgx.Connect(t.Context(), wrong); err == nil {
		conn.Close(t.Context())
		t.Error("a wrong password is accepted")
	}
}

func TestServerLeavesNothingBehind(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	dir := accessibleDir(t)
	s := startIn(t, dir, pgserver.Options{})
	pid := s.PID()
	if len(entries(t, dir)) != 1 {
		t.Fatalf("got directories %v, want one while the server runs", entries(t, dir))
	}
	for range 2 {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if left := entries(t, dir); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}
	if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
		t.Errorf("signalling process %d returned %v, want ESRCH", pid, err)
	}
	if err := s.Restart(t.Context()); err == nil {
		t.Error("Restart succeeded after Close")
	}

	// A start that fails cleans up too.
	if _, err := pgserver.Start(t.Context(), pgserver.Options{Dir: dir, Settings: map[string]string{"no_such_setting": "1"}}); err == nil || !strings.Contains(err.Error(), "no_such_setting") {
		t.Errorf("got %v, want an error that names the unknown setting", err)
	}
	if left := entries(t, dir); len(left) != 0 {
		t.Errorf("a failed start left behind: %v", left)
	}
}

func TestStartRemovesAbandonedDirs(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	dir := accessibleDir(t)
	liveServer := startIn(t, dir, pgserver.Options{})
	liveDir := entries(t, dir)[0]

	dead, young := filepath.Join(dir, "daybook-pg-dead"), filepath.Join(dir, "daybook-pg-young")
	owner, err := os.Stat(filepath.Join(dir, liveDir))
	if err != nil {
		t.Fatal(err)
	}
	uid := int(owner.Sys().(*syscall.Stat_t).Uid)
	for _, d := range []string{dead, young} {
		if err := os.Mkdir(d, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(d, uid, -1); err != nil {
			t.Fatal(err)
		}
	}
	hourAgo := time.Now().Add(-time.Hour)
	for _, d := range []string{dead, filepath.Join(dir, liveDir)} {
		if err := os.Chtimes(d, hourAgo, hourAgo); err != nil {
			t.Fatal(err)
		}
	}

	startIn(t, dir, pgserver.Options{})
	if _, err := os.Stat(dead); !os.IsNotExist(err) {
		t.Errorf("the directory of a dead owner was not removed: %v", err)
	}
	if _, err := os.Stat(young); err != nil {
		t.Errorf("a recently created directory was removed: %v", err)
	}
	query(t, liveServer.URL(), `SELECT 'answers'`)
}

// Tests with leak detectors use servers, so a server must not start goroutines. This test inspects all goroutines and
// cannot be parallel.
func TestServerNeedsNoGoroutine(t *testing.T) {
	testscale.Long(t)
	before := goleak.IgnoreCurrent()
	s := startIn(t, accessibleDir(t), pgserver.Options{})
	if err := goleak.Find(before); err != nil {
		t.Errorf("while the server runs: %v", err)
	}
	if err := s.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := goleak.Find(before); err != nil {
		t.Errorf("after Close: %v", err)
	}
}
