//go:build unix

package drill

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats-server/v2/server"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	root = "../.."
	// password belongs to the role shop and to all users of the brokers. No output may contain it.
	password = "open-sesame"
	// pollInterval is the pause between two looks at a site. It is the resolution of the logged times.
	pollInterval = 3 * time.Second
	// timeout bounds each wait. It is far above the expected times, for loaded machines.
	timeout = 3 * time.Minute
)

// tools are shared by all sites.
type tools struct {
	cli, promtool string
	server        *pgserver.Server // the sites need more connections than the usual test server allows
	admin         *pgxpool.Pool
	starting      chan struct{} // limits how many sites start at once, which takes most of the drill's CPU time
}

func newTools(t *testing.T) *tools {
	all := &tools{
		cli: filepath.Join(t.TempDir(), "daybook"), starting: make(chan struct{}, 2),
		promtool: brokertest.Installed(t, "promtool", "on Debian and Ubuntu, apt-get install prometheus"),
	}
	if out, err := exec.Command("go", "build", "-C", root, "-buildvcs=false", "-o", all.cli, "./cmd/daybook").CombinedOutput(); err != nil {
		t.Fatalf("build the CLI: %v\n%s", err, out)
	}
	var err error
	all.server, err = pgserver.Start(t.Context(), pgserver.Options{Settings: map[string]string{"max_connections": "700"}})
	livetest.Check(t, err)
	t.Cleanup(func() { livetest.Check(t, all.server.Close()) })
	all.admin = connect(t, all.server.URL())
	livetest.Exec(t, all.admin, "CREATE ROLE shop LOGIN PASSWORD '"+password+"'")
	return all
}

func connect(t *testing.T, address string) *pgxpool.Pool {
	cfg, err := pgxpool.ParseConfig(address)
	livetest.Check(t, err)
	return livetest.Connect(t, cfg)
}

// site is one installation of the shop, with its own database and broker.
type site struct {
	*tools
	t     *testing.T
	owner *pgxpool.Pool
	shop  shop // for the next process

	broker                 *server.Server
	brokerOptions          *server.Options
	relayRoute, inboxRoute *adaptertest.Proxy

	// front serves commands, metrics and health. workers is nil unless they run in a process of their own.
	front, workers *process
	// onPoll, if set, runs before each pause of await.
	onPoll func()
	orders int
}

// newSite installs the shop as the deployment guide describes. It starts no process.
func newSite(t *testing.T, all *tools, database string) *site {
	s := &site{tools: all, t: t, relayRoute: adaptertest.NewProxy(t), inboxRoute: adaptertest.NewProxy(t)}
	s.brokerOptions = &server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoSigs: true, NoLog: true, Users: brokerUsers(),
	}
	s.startBroker()
	s.brokerOptions.Port = s.broker.Addr().(*net.TCPAddr).Port

	livetest.Exec(t, all.admin, "CREATE DATABASE "+database)
	u, err := url.Parse(all.server.URL())
	livetest.Check(t, err)
	u.Path = "/" + database
	s.owner = connect(t, u.String())
	u.User = url.UserPassword("shop", password)
	s.shop = shop{
		Dir: t.TempDir(), Database: u.String(), Invoices: 1, Customers: 1, Checkout: 1,
		RelayURL: brokerURL("relay", s.relayRoute.Address(s.broker.Addr().String())),
		InboxURL: brokerURL("inbox", s.inboxRoute.Address(s.broker.Addr().String())),
	}
	t.Cleanup(func() {
		if log, _ := os.ReadFile(filepath.Join(s.shop.Dir, "log")); t.Failed() {
			t.Logf("the end of the log:\n%s", log[max(0, len(log)-3000):])
		}
	})
	livetest.Check(t, privacy.AddLocalKey(filepath.Join(s.shop.Dir, "keyset.json")))
	s.exec(`CREATE SCHEMA readmodels; GRANT USAGE ON SCHEMA readmodels TO shop;
ALTER DEFAULT PRIVILEGES IN SCHEMA readmodels GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO shop`)
	s.migrate()
	grants, err := postgres.GrantsScript("daybook", "shop")
	livetest.Check(t, err)
	s.exec(grants)
	return s
}

func (s *site) exec(sql string) {
	s.t.Helper()
	livetest.Exec(s.t, s.owner, sql)
}

func (s *site) migrate() {
	s.t.Helper()
	app, closeAll, err := s.shop.newApp(s.owner, daybook.Config{Logger: slog.New(slog.DiscardHandler)})
	livetest.Check(s.t, err)
	defer closeAll()
	livetest.Check(s.t, app.Migrate(s.t.Context()))
}

func (s *site) begin(f fault) {
	livetest.Check(s.t, os.WriteFile(filepath.Join(s.shop.Dir, string(f)), nil, 0o600))
}

func (s *site) end(f fault) { livetest.Check(s.t, os.Remove(filepath.Join(s.shop.Dir, string(f)))) }

func brokerURL(user, address string) string { return "nats://" + user + ":" + password + "@" + address }

func brokerUsers() (users []*server.User) {
	for _, name := range []string{"relay", "inbox", "events"} {
		users = append(users, &server.User{Username: name, Password: password})
	}
	return users
}

func (s *site) startBroker() {
	broker, err := server.NewServer(s.brokerOptions.Clone())
	livetest.Check(s.t, err)
	s.broker = broker
	broker.Start()
	s.t.Cleanup(func() { broker.Shutdown(); broker.WaitForShutdown() })
	if !broker.ReadyForConnections(timeout) {
		s.t.Fatal("the broker did not start")
	}
}

// changeBrokerUser applies change to one user, and resets the others.
func (s *site) changeBrokerUser(name string, change func(*server.User)) {
	options := s.brokerOptions.Clone()
	for _, user := range options.Users {
		if user.Username == name {
			change(user)
		}
	}
	livetest.Check(s.t, s.broker.ReloadOptions(options))
}

// process is a running shop.
type process struct {
	*livetest.Process
	url string
}

func (s *site) spawn(roles ...daybook.Role) *process {
	s.t.Helper()
	config := s.shop
	config.Roles = roles
	text, err := json.Marshal(config)
	livetest.Check(s.t, err)
	p := livetest.Spawn(s.t, livetest.Child{Env: []string{shopVariable + "=" + string(text)}})
	return &process{p, "http://" + strings.TrimPrefix(p.WaitForLine("listening on "), "listening on ")}
}

func (p *process) exited() bool {
	select {
	case <-p.Done():
		return true
	default:
		return false
	}
}

func (p *process) stop() {
	p.Signal(syscall.SIGTERM)
	p.Wait()
}

func (p *process) request(method, path string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, p.url+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s: %s", method, path, response.Status, body)
	}
	return body, err
}

func (p *process) post(action string, id any) error {
	_, err := p.request(http.MethodPost, fmt.Sprintf("/%s/%v", action, id))
	return err
}

// expectHealth returns an error unless Health is green, or unless it is not.
func (p *process) expectHealth(green bool) error {
	var h eventstore.Health
	body, err := p.request(http.MethodGet, "/health")
	if err = cmp.Or(err, json.Unmarshal(body, &h)); err == nil && (h.State == "running") != green {
		err = fmt.Errorf("health is %s, with the reason %q", h.State, h.Reason)
	}
	if bytes.Contains(body, []byte(password)) {
		err = fmt.Errorf("health shows the password: %s", body)
	}
	return err
}

// deploy migrates and starts s.shop, and makes it the front once it is healthy. It returns the previous front, which
// keeps running.
func (s *site) deploy() (previous *process) {
	s.t.Helper()
	s.migrate()
	p := s.spawn()
	s.await("the new process is healthy", func() error { return p.expectHealth(true) })
	previous, s.front = s.front, p
	return previous
}

// place places a new order.
func (s *site) place() error {
	s.orders++
	return s.front.post("place", s.orders)
}

func (s *site) mustPlace() {
	s.t.Helper()
	livetest.Check(s.t, s.place())
}

// daybook runs the CLI as the role shop, and returns its output and exit code.
func (s *site) daybook(args ...string) (string, int) {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), s.cli, args...)
	cmd.Env = append(os.Environ(), "DAYBOOK_DATABASE_URL="+s.shop.Database, privacy.KeysetEnv+"="+filepath.Join(s.shop.Dir, "keyset.json"))
	out, err := cmd.CombinedOutput()
	if _, exited := errors.AsType[*exec.ExitError](err); !exited {
		livetest.Check(s.t, err)
	}
	if bytes.Contains(out, []byte(password)) {
		s.t.Errorf("daybook %s shows the password:\n%s", args, out)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// run runs a command of the CLI that must succeed.
func (s *site) run(line string) string {
	s.t.Helper()
	out, code := s.daybook(strings.Fields(line)...)
	if code != 0 {
		s.t.Fatalf("daybook %s exits with %d:\n%s", line, code, out)
	}
	return out
}

// expectOK returns an error if `daybook status` reports a warning.
func (s *site) expectOK() error {
	if out, code := s.daybook("status", "--fail-on", "warning"); code != 0 {
		return fmt.Errorf("status exits with %d:\n%s", code, out)
	}
	return nil
}

// await repeats try until it returns nil. It starts with short pauses, because most waits are brief.
func (s *site) await(description string, try func() error) {
	s.t.Helper()
	if err := s.retry(timeout, try); err != nil {
		s.t.Fatalf("%s: not within %v: %v", description, timeout, err)
	}
}

func (s *site) retry(limit time.Duration, try func() error) error {
	deadline := time.Now().Add(limit)
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, pollInterval) {
		if err := try(); err == nil || time.Now().After(deadline) {
			return err
		}
		if s.onPoll != nil {
			s.onPoll()
		}
		time.Sleep(pause) // the poll interval
	}
}

// awaitSQL waits until a query returns true.
func (s *site) awaitSQL(query string) {
	s.t.Helper()
	s.await(query, func() error {
		if !livetest.QueryValue[bool](s.t, s.owner, query) {
			return errors.New("it is false")
		}
		return nil
	})
}
