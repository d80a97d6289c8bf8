package hosted

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var cli string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "daybook-cli")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	cli = filepath.Join(dir, "daybook")
	if out, err := exec.Command("go", "build", "-C", "../..", "-buildvcs=false", "-o", cli, "./cmd/daybook").CombinedOutput(); err != nil {
		panic(fmt.Sprintf("build the CLI: %v\n%s", err, out))
	}
	m.Run()
}

// host is a server whose database belongs to the role owner.
type host struct {
	t        *testing.T
	server   *pgserver.Server
	admin    *pgxpool.Pool // of the superuser, with one connection
	password string
	log      livetest.LogBuffer
}

func newHost(t *testing.T, settings map[string]string) *host {
	h := &host{t: t, password: rand.Text()}
	h.server = h.own(pgserver.Start(t.Context(), pgserver.Options{Settings: settings}))
	h.admin = h.connect(h.server.URL(), 1)
	h.exec("CREATE ROLE owner LOGIN PASSWORD '" + h.password + "'; ALTER DATABASE postgres OWNER TO owner")
	return h
}

func (h *host) own(s *pgserver.Server, err error) *pgserver.Server {
	livetest.Check(h.t, err)
	h.t.Cleanup(func() { livetest.Check(h.t, s.Close()) })
	return s
}

func (h *host) standby() *pgserver.Server {
	return h.own(h.server.Standby(h.t.Context(), pgserver.Options{}))
}

func (h *host) exec(sql string) {
	h.t.Helper()
	livetest.Exec(h.t, h.admin, sql)
}

func (h *host) requireStandbys(names string) {
	h.exec("ALTER SYSTEM SET synchronous_standby_names = '" + names + "'")
	h.exec("SELECT pg_reload_conf()")
	livetest.Until(h.t, h.admin, "the setting applies", "SELECT current_setting('synchronous_standby_names') = $1", names)
}

// url returns the owner's URL of a server.
func (h *host) url(s *pgserver.Server) string {
	u, err := url.Parse(s.URL())
	livetest.Check(h.t, err)
	u.User = url.UserPassword("owner", h.password)
	return u.String()
}

func (h *host) connect(address string, maxConns int32) *pgxpool.Pool {
	cfg, err := pgxpool.ParseConfig(address)
	livetest.Check(h.t, err)
	cfg.MaxConns = maxConns
	return livetest.Connect(h.t, cfg)
}

func (h *host) newApp(maxConns int32, accept ...string) (*daybook.App, *pgxpool.Pool) {
	pool := h.connect(h.url(h.server), 4)
	app := daybook.New(pool, daybook.Config{MaxConns: maxConns, Accept: accept, Logger: h.log.Logger()})
	h.t.Cleanup(app.Close)
	return app, pool
}

func (h *host) startShop(maxConns int32) (*daybook.App, *pgxpool.Pool) {
	app, pool := h.newApp(maxConns)
	apptest.RegisterShop(app)
	return apptest.Start(h.t, app), pool
}

// try runs the CLI as the owner.
func (h *host) try(args string) (string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), livetest.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, cli, strings.Fields(args)...)
	cmd.Env = append(os.Environ(), pgserver.RunVariable+"="+h.url(h.server))
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (h *host) run(args string, want ...string) string {
	h.t.Helper()
	out, err := h.try(args)
	if err != nil || !containsAll(out, want...) {
		h.t.Fatalf("daybook %s: got %v, want %q in:\n%s\n%s", args, err, want, out, &h.log)
	}
	return out
}

func (h *host) wantOK(notes ...string) string {
	h.t.Helper()
	return h.run("status --over 0 --fail-on warning", append(notes, "OK")...)
}

// await repeats a command until it prints the texts.
func (h *host) await(args string, want ...string) (out string) {
	h.t.Helper()
	pace := time.NewTicker(time.Second)
	defer pace.Stop()
	livetest.Eventually(h.t, fmt.Sprintf("daybook %s prints %q", args, want), func() bool {
		<-pace.C
		out, _ = h.try(args)
		return containsAll(out, want...)
	}, func() string { return out })
	return out
}

func containsAll(text string, parts ...string) bool {
	for _, part := range parts {
		if !strings.Contains(text, part) {
			return false
		}
	}
	return true
}

// wantBlockerNamed leaves an append open until status reports it.
func (h *host) wantBlockerNamed(t *testing.T, app *daybook.App, pool *pgxpool.Pool) {
	testscale.Long(t)
	h = &host{t: t, server: h.server, password: h.password}
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	event, err := apptest.Events.Encode(apptest.Paid{})
	livetest.Check(t, err)
	write := func(id string) eventstore.Write {
		return eventstore.To(eventstore.StreamID{Category: "note", ID: id}, eventstore.AnyVersion, event)
	}
	tx, err := pool.Begin(t.Context())
	livetest.Check(t, err)
	defer tx.Rollback(t.Context())
	_, err = livetest.InTx(livetest.Engine(store), tx).Append(t.Context(), write("open"))
	livetest.Check(t, err)
	_, err = store.Append(t.Context(), write("hidden"))
	livetest.Check(t, err)
	remedy := fmt.Sprintf("pg_terminate_backend(%d)", tx.Conn().PgConn().PID())
	if out := h.await("status --over 0", "CRITICAL: An open transaction has hidden new events", remedy); strings.Contains(out, "Commits wait") {
		t.Errorf("status blames a standby:\n%s", out)
	}
}
