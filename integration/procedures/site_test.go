package procedures

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/projection"
)

// cliDir is the directory of the program daybook.
var cliDir string

func TestMain(m *testing.M) {
	var err error
	cliDir, err = os.MkdirTemp("", "daybook-cli-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(cliDir)
	if out, err := exec.Command("go", "build", "-C", "../..", "-buildvcs=false", "-o", cliDir, "./cmd/daybook").CombinedOutput(); err != nil {
		panic(fmt.Sprintf("build the CLI: %v\n%s", err, out))
	}
	m.Run()
}

// section returns the text under a heading of a page in docs/operations, up to the next heading.
func section(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/operations/" + page)
	livetest.Check(t, err)
	_, rest, found := strings.Cut(string(text), "# "+heading+"\n")
	if !found {
		t.Fatalf("%s has no section %q", page, heading)
	}
	rest, _, _ = strings.Cut(rest, "\n##")
	return rest
}

// codeBlocks returns the code blocks of a section, which must have n of them.
func codeBlocks(t *testing.T, page, heading string, n int) (blocks []string) {
	t.Helper()
	for _, match := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section(t, page, heading), -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) != n {
		t.Fatalf("%s has %d code blocks under %q, and this test follows %d", page, len(blocks), heading, n)
	}
	return blocks
}

func postgres18(t *testing.T) pgserver.Binaries {
	t.Helper()
	dir := cmp.Or(os.Getenv("DAYBOOK_POSTGRES18"), "/opt/daybook-test/postgresql-18")
	bin, err := pgserver.BinariesIn(t.Context(), filepath.Join(dir, "bin"))
	if err != nil {
		t.Fatalf("install PostgreSQL 18 as CONTRIBUTING.md describes: %v", err)
	}
	return bin
}

// site is a server with the database shop, and the roles owner and app.
type site struct {
	t      *testing.T
	server *pgserver.Server
	admin  *pgxpool.Pool // of the superuser
}

func newSite(t *testing.T, opts pgserver.Options) site {
	t.Helper()
	server, err := pgserver.Start(t.Context(), opts)
	livetest.Check(t, err)
	s := siteOn(t, server)
	s.shell(`psql "$SERVER" -c "CREATE ROLE owner LOGIN PASSWORD 'owner'; CREATE ROLE app LOGIN PASSWORD 'app'" -c "CREATE DATABASE shop OWNER owner"`,
		"SERVER="+server.URL())
	return s
}

func siteOn(t *testing.T, server *pgserver.Server) site {
	t.Cleanup(func() { livetest.Check(t, server.Close()) })
	s := site{t: t, server: server}
	s.admin = s.connect("")
	return s
}

// url returns the URL of the database for a role, or for the superuser if role is empty.
func (s site) url(role string) string {
	u, err := url.Parse(s.server.URL())
	livetest.Check(s.t, err)
	u.Path = "/shop"
	if role != "" {
		u.User = url.UserPassword(role, role)
	}
	return u.String()
}

func (s site) connect(role string) *pgxpool.Pool {
	cfg, err := pgxpool.ParseConfig(s.url(role))
	livetest.Check(s.t, err)
	return livetest.Connect(s.t, cfg)
}

// try runs a script in an empty directory, with the client programs of the site's version.
func (s site) try(script string, env ...string) (output string, err error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = s.t.TempDir()
	cmd.Env = append(env, "PATH="+cliDir+":"+s.server.Binaries().Dir+":"+os.Getenv("PATH"))
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// shell is like try, but the script must succeed. psql reports some errors only in its output.
func (s site) shell(script string, env ...string) {
	s.t.Helper()
	if out, err := s.try(script, env...); err != nil || strings.Contains(out, "ERROR:") {
		s.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
}

// sales has a sequence, a table without a primary key, a check that PostgreSQL prints differently after a restore, and
// a policy on a column whose name only version 18 quotes. Version 2 has neither the check nor the policy.
func sales(version int) projection.Projection {
	setup := "CREATE TABLE sales (number serial UNIQUE, tenant text NOT NULL, id text, size varchar(10), json text)"
	if version == 2 {
		setup += "; CREATE POLICY other ON sales USING (true)"
	} else {
		setup += `; ALTER TABLE sales ADD CHECK (size IN ('s', 'l'));
CREATE POLICY known ON sales USING (json IS NULL)`
	}
	return projection.Projection{
		Name: "sales", Version: version, Effects: projection.FromBeginning, Events: apptest.Events, Tables: []string{"sales"},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, setup)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
			_, err := tx.Exec(ctx, "INSERT INTO sales (tenant, id) VALUES ($1, $2)", e.Metadata.Tenant, e.Stream.ID)
			return err
		})},
	}
}

func (s site) newApp(role string, version int) *daybook.App {
	app := daybook.New(s.connect(role), daybook.Config{
		Tenants: true, MaxConns: apptest.FewConns, Accept: []string{"deletion-unchecked:saga-checkout"},
		Logger: slog.New(slog.NewTextHandler(s.t.Output(), nil)),
	})
	s.t.Cleanup(app.Close)
	apptest.RegisterShop(app)
	app.Project(sales(version))
	app.EventTable("history", 1)
	return app
}

// install follows the deployment guide, and adds the tenant acme.
func (s site) install() {
	s.t.Helper()
	steps := codeBlocks(s.t, "deployment.md", "Install the schema", 2)
	livetest.Exec(s.t, s.connect("owner"), steps[0])
	s.shell(strings.NewReplacer("postgres://owner@db/shop", `"$URL"`, "daybook migrate", "daybook migrate --range-size 4096 --partitions 4").Replace(steps[1]),
		"URL="+s.url("owner"))
	app := s.newApp("owner", 1)
	defer app.Close()
	livetest.Check(s.t, app.Migrate(s.t.Context()))
	apptest.AddTenant(s.t, app, "acme")
}

// run starts the App of a role. Only the owner migrates.
func (s site) run(role string, version int) (app *daybook.App, stop func()) {
	s.t.Helper()
	app = s.newApp(role, version)
	if role == "owner" {
		livetest.Check(s.t, app.Migrate(s.t.Context()))
	}
	end := livetest.Start(s.t, func(ctx context.Context) error { return app.Run(ctx) })
	livetest.Eventually(s.t, "the App starts", func() bool { return app.Health(s.t.Context()).State != "starting" })
	return app, sync.OnceFunc(func() {
		end()
		app.Close()
	})
}

func (s site) place(app *daybook.App, id string) {
	s.t.Helper()
	_, err := app.Send(daybook.WithTenant(s.t.Context(), "acme"), id, apptest.Place{Cents: 500})
	livetest.Check(s.t, err)
}

// serve places one more order as the role app. Each read model must then have all orders, once.
func (s site) serve(id string, orders int) {
	s.t.Helper()
	app, stop := s.run("app", 1)
	defer stop()
	s.place(app, id)
	livetest.Check(s.t, apptest.WaitIdle(s.t, app))
	got := livetest.QueryValue[string](s.t, s.admin, `
SELECT concat_ws(' ', (SELECT count(*) FROM readmodels.order_status WHERE status = 'shipped'), (SELECT count(*) FROM readmodels.sales),
                      (SELECT count(*) FROM readmodels.history WHERE type = 'order.placed'))`)
	if want := fmt.Sprint(orders, orders, orders); got != want {
		s.t.Errorf("shipped orders, sales and rows of the event table: got %s, want %s", got, want)
	}
}

// wantOldSetupToStayBehind deploys version 2 of sales.
func (s site) wantOldSetupToStayBehind() {
	s.t.Helper()
	app, stop := s.run("owner", 2)
	defer stop()
	livetest.Check(s.t, apptest.WaitIdle(s.t, app))
	got := livetest.QueryColumn[string](s.t, s.admin, `
SELECT conname::text FROM pg_constraint WHERE conrelid = 'sales_v2.sales'::regclass AND contype = 'c'
UNION ALL SELECT polname FROM pg_policy WHERE polrelid = 'sales_v2.sales'::regclass AND polname = 'known'`)
	if len(got) > 0 {
		s.t.Errorf("version 2 has %q of version 1", got)
	}
}
