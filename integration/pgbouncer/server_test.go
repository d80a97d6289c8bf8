//go:build unix

package pgbouncer

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
)

const (
	poolSize    = 20  // PgBouncer's default
	maxPrepared = 200 // its default since 1.24
	timeout     = 2 * time.Minute
	isolation   = "serializable"
)

// With server_round_robin, consecutive transactions of a client run on different backends.
const configuration = `[databases]
app = host=%s port=%d dbname=%s user=%s %s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %s
unix_socket_dir =
auth_type = md5
auth_file = users.txt
admin_users = app
pool_mode = %s
default_pool_size = %d
max_client_conn = 300
server_round_robin = 1
server_tls_sslmode = prefer
log_connections = 0
log_disconnections = 0
`

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serve starts PgBouncer in front of an empty database whose default isolation is serializable, and returns its plain URL.
// It supports prepared statements if the installed version can.
func serve(t *testing.T) string {
	t.Helper()
	return start(t, "transaction", maxPrepared)
}

func servePrepared(t *testing.T) string {
	t.Helper()
	if _, version, prepares := installed(t); !prepares {
		t.Skipf("%s has no prepared statements: put version 1.21 or newer on the PATH", version)
	}
	return serve(t)
}

func serveUnprepared(t *testing.T) string {
	t.Helper()
	return serveInMode(t, "transaction")
}

func serveInMode(t *testing.T, mode string) string {
	t.Helper()
	return start(t, mode, 0)
}

// installed finds PgBouncer, and reports whether it has the setting max_prepared_statements.
func installed(t *testing.T) (program, version string, prepares bool) {
	t.Helper()
	program = brokertest.Installed(t, "pgbouncer", "on Debian and Ubuntu, apt-get install pgbouncer", "/usr/sbin")
	out, err := exec.CommandContext(t.Context(), program, "--version").Output()
	check(t, err)
	version, _, _ = strings.Cut(string(out), "\n")
	var major, minor int
	_, err = fmt.Sscanf(version, "PgBouncer %d.%d", &major, &minor)
	check(t, err)
	return program, version, major > 1 || minor >= 21
}

func start(t *testing.T, mode string, prepared int) string {
	t.Helper()
	program, _, prepares := installed(t)
	var preparedSetting string
	if prepares {
		preparedSetting = fmt.Sprintf("max_prepared_statements = %d\n", prepared)
	}
	direct := postgrestest.Empty(t)
	db := direct.Config().ConnConfig
	quote := func(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
	_, err := direct.Exec(t.Context(), "ALTER DATABASE "+pgx.Identifier{db.Database}.Sanitize()+" SET default_transaction_isolation = "+quote(isolation))
	check(t, err)
	wantReadCommittedWrites(t, direct)

	address, password, serverPassword := brokertest.FreeAddress(t), rand.Text(), ""
	_, port, err := net.SplitHostPort(address)
	check(t, err)
	if db.Password != "" {
		serverPassword = "password=" + quote(db.Password)
	}
	args, owner := []string{"pgbouncer.ini"}, os.Geteuid()
	if owner == 0 { // PgBouncer does not run as root
		account, err := user.Lookup("nobody")
		check(t, err)
		owner, err = strconv.Atoi(account.Uid)
		check(t, err)
		args = append([]string{"--user=nobody"}, args...)
	}
	folder := t.TempDir()
	check(t, os.Chown(folder, owner, -1))
	for name, text := range map[string]string{
		"pgbouncer.ini": fmt.Sprintf(configuration, quote(db.Host), db.Port, quote(db.Database), quote(db.User), serverPassword, port, mode, poolSize) + preparedSetting,
		"users.txt":     fmt.Sprintf("%q %q\n", "app", password),
	} {
		check(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600))
		check(t, os.Chown(filepath.Join(folder, name), owner, -1))
	}
	url := "postgres://app:" + password + "@" + address + "/app"
	brokertest.ServeCommand(t, folder, address, func() *exec.Cmd {
		cmd := exec.Command(program, args...)
		cmd.Dir = folder
		return cmd
	}, func(ctx context.Context, _ string) error {
		conn, err := pgx.Connect(ctx, url)
		if err != nil {
			return err
		}
		return conn.Close(ctx)
	})
	t.Cleanup(func() { checkNoLeaks(t, url) })
	return url
}

// PgBouncer itself sets application_name for each client. transaction_isolation keeps the source of its last change, so
// its value is compared instead. The prepared statements that PgBouncer has named are its own.
const leaksSQL = `
SELECT current_setting('transaction_isolation'), ARRAY(
  SELECT name || ' = ' || setting FROM pg_settings WHERE source = 'session' AND name NOT IN ('application_name', 'transaction_isolation')
  UNION ALL SELECT n FROM unnest('{daybook.safe,daybook.seqscan,daybook.seqscan_outside}'::text[]) n WHERE current_setting(n, true) <> ''
  UNION ALL SELECT 'PREPARE ' || statement FROM pg_prepared_statements WHERE NOT starts_with(name, 'PGBOUNCER_')
  UNION ALL SELECT 'LISTEN ' || pg_listening_channels()
  UNION ALL SELECT 'temporary table ' || relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()
  UNION ALL SELECT 'advisory lock' FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())`

// checkNoLeaks inspects every backend of the pooler, by holding a transaction on each.
func checkNoLeaks(t *testing.T, url string) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for range poolSize {
		conn, err := pgx.Connect(ctx, url)
		check(t, err)
		defer conn.Close(ctx)
		tx, err := conn.Begin(ctx)
		check(t, err)
		var got string
		var leaks []string
		check(t, tx.QueryRow(ctx, leaksSQL, pgx.QueryExecModeExec).Scan(&got, &leaks))
		if got != isolation || len(leaks) > 0 {
			t.Errorf("the next client gets %s and %q, want %s and no session state", got, leaks, isolation)
		}
	}
}
