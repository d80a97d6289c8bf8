package mirror

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

const (
	root      = "../.."
	masterKey = "the-key-of-this-test-server"
)

func serveMeilisearch(t *testing.T) brokertest.Server {
	prefix := cmp.Or(os.Getenv("DAYBOOK_MEILISEARCH"), "/opt/daybook-test/meilisearch")
	program := brokertest.Installed(t, "meilisearch", "run .ci/run install, or set DAYBOOK_MEILISEARCH to its conda environment", filepath.Join(prefix, "bin"))
	dir, address := t.TempDir(), brokertest.FreeAddress(t)
	command := func() *exec.Cmd {
		cmd := exec.Command(program, "--no-analytics", "--http-addr", address, "--master-key", masterKey, "--env", "production", "--log-level", "WARN",
			"--db-path", filepath.Join(dir, "data"), "--dump-dir", filepath.Join(dir, "dumps"))
		cmd.Dir = dir
		return cmd
	}
	return brokertest.ServeCommand(t, dir, address, command, func(ctx context.Context, address string) error {
		return request(ctx, http.MethodGet, address+"/health", new(struct{}))
	})
}

func request(ctx context.Context, method, url string, result any) error {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+url, nil)
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+masterKey)
	r.Close = true
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(result)
}

// shop runs the orders application and the CLI as their users do.
type shop struct {
	*testing.T
	bin    string
	pool   *pgxpool.Pool
	search brokertest.Server
}

func (s shop) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.Context(), filepath.Join(s.bin, program), args...)
	cmd.Env = []string{"DAYBOOK_DATABASE_URL=" + pgtest.URL(s.pool), "MEILISEARCH_API_KEY=" + masterKey}
	cmd.Stderr = s.Output()
	return cmd
}

func (s shop) run(program string, args ...string) string {
	s.Helper()
	out, err := s.command(program, args...).Output()
	if err != nil {
		s.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

// work starts the workers, and returns a function that kills them.
func (s shop) work(address string) (kill func()) {
	cmd := s.command("orders", "work", "--meilisearch", address)
	livetest.Check(s, cmd.Start())
	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	s.Cleanup(kill)
	return kill
}

type document struct {
	Order, Price     string
	Items, Delivered int
	PlacedAt         time.Time  `json:"placed_at"`
	PaidAt           *time.Time `json:"paid_at"`
}

// wantEqual compares the index with the SQL view, and returns the number of orders.
func (s shop) wantEqual() int {
	s.Helper()
	var index struct{ Results []document }
	livetest.Check(s, request(s.Context(), http.MethodGet, s.search.Address()+"/indexes/orders/documents?limit=1000000", &index))
	slices.SortFunc(index.Results, func(a, b document) int { return strings.Compare(a.Order, b.Order) })
	rows, _ := s.pool.Query(s.Context(), `
SELECT key, price::text, items, coalesce(jsonb_array_length(nullif(to_jsonb(delivered), 'null')), 0), placed_at, paid_at FROM readmodels.sales_orders ORDER BY key`)
	view, err := pgx.CollectRows(rows, pgx.RowToStructByPos[document])
	livetest.Check(s, err)
	if diff := gocmp.Diff(view, index.Results); diff != "" || len(view) == 0 {
		s.Fatalf("the index differs from the view of %d orders:\n%.3000s", len(view), diff)
	}
	s.wantOnlyOrdersSearched(view[0])
	return len(view)
}

// wantOnlyOrdersSearched searches for an order, and for the start of each of its other values.
func (s shop) wantOnlyOrdersSearched(order document) {
	s.Helper()
	type hit struct {
		ID, Order string
		Revision  json.Number
	}
	search := func(text, options string) []hit {
		var found struct{ Hits []hit }
		livetest.Check(s, request(s.Context(), http.MethodGet, s.search.Address()+"/indexes/orders/search?limit=1000&q="+url.QueryEscape(text)+options, &found))
		return found.Hits
	}
	hits := search(order.Order, "")
	n := slices.IndexFunc(hits, func(h hit) bool { return h.Order == order.Order })
	if n < 0 {
		s.Fatalf("a search for %q finds %v", order.Order, hits)
	}
	for _, text := range []string{"17", hits[n].Revision.String()[:2], hits[n].ID, order.Price, order.PlacedAt.Format("2006")} {
		if got, want := search(text, ""), search(text, "&attributesToSearchOn=order"); len(got) != len(want) {
			s.Errorf("a search for %q finds %d orders, of which %d have it in their name", text, len(got), len(want))
		}
	}
}

// killDuringATask kills the workers and the server once that has accepted a batch.
func (s shop) killDuringATask() {
	polled := make(chan struct{}, 1)
	var posted atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.search.Address()})
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			posted.Store(true)
		}
		if r.Method != http.MethodGet || !posted.Load() {
			forward.ServeHTTP(w, r)
			return
		}
		backoff.Wake(polled)
		<-r.Context().Done()
	}))
	defer proxy.Close()
	defer s.work(proxy.URL)()
	livetest.Eventually(s, "a task is polled", func() bool { return len(polled) > 0 })
	livetest.Check(s, s.search.Restart())
}

func TestIndexOfTheOrdersEqualsTheirView(t *testing.T) {
	t.Parallel()
	s := shop{t, t.TempDir(), pgtest.Empty(t), serveMeilisearch(t)}
	build := exec.CommandContext(t.Context(), "go", "build", "-C", root, "-buildvcs=false", "-o", s.bin, "./examples/orders", "./cmd/daybook")
	build.Stderr = t.Output()
	livetest.Check(t, build.Run())
	log := root + "/examples/orders/testdata/orders.csv"
	if folder := os.Getenv("DAYBOOK_ACCEPTANCE_DATA"); folder != "" {
		log = filepath.Join(folder, "order-log.csv")
	}
	s.run("orders", "import", log)
	address := "--meilisearch=" + s.search.Address()

	// A replay would undo the damage. The workers of an executable correct a view only once, so it is done twice.
	const damage = "UPDATE readmodels.sales_orders_v1 SET items = -1"
	const damaged = "SELECT count(*) FROM readmodels.sales_orders WHERE items = -1"
	livetest.Exec(t, s.pool, damage)
	kill := s.work("")
	livetest.Until(t, s.pool, "the workers have corrected the view", "SELECT ("+damaged+") = 0")
	kill()
	livetest.Exec(t, s.pool, damage)
	s.killDuringATask()
	s.run("orders", "index", address)
	orders := s.wantEqual()
	t.Logf("%s has %d orders", filepath.Base(log), orders)
	if n := livetest.QueryValue[int](t, s.pool, damaged); n != orders {
		t.Errorf("filling the index has replayed %d orders", orders-n)
	}

	s.run("orders", "rebuild")
	s.killDuringATask()
	s.run("orders", "index", address)
	if s.wantEqual(); livetest.QueryValue[int](t, s.pool, damaged) > 0 {
		t.Error("the rebuild has left damaged rows")
	}

	// No package names the added order, so its row goes with its stream.
	added := filepath.Join(t.TempDir(), "added.csv")
	livetest.Check(t, os.WriteFile(added, []byte("ocel:eid,ocel:activity,ocel:timestamp,ocel:type:orders,ocel:type:items,ocel:type:packages,price\n"+
		"extra,place order,2025-01-01T00:00:00Z,extra,extra,,9.99\n"), 0o600))
	s.run("orders", "import", added, address)
	if n := s.wantEqual(); n != orders+1 {
		t.Errorf("after another import, the index has %d orders, want %d", n, orders+1)
	}
	s.search.(brokertest.Killer).Kill()
	kill = s.work(s.search.Address())
	deletion := s.command("daybook", "stream", "delete", "sales_order-extra", "--reason", "test", "--actor", "test", "--yes")
	livetest.Check(t, deletion.Start())
	var status []byte
	livetest.Eventually(t, "the status warns of the outage", func() bool {
		var err error
		status, err = s.command("daybook", "status", "--fail-on", "warning").Output()
		return err != nil && bytes.Contains(status, []byte("Mirror order_search has failed")) && bytes.Contains(status, []byte("connection refused"))
	}, func() string { return string(status) })
	t.Logf("%s", status)
	livetest.Check(t, s.search.Restart())
	_ = deletion.Wait() // on a slow machine, it leaves the rest to the workers
	livetest.Until(t, s.pool, "the deletion completes", "SELECT completed_at IS NOT NULL FROM daybook.erasures")
	if n := s.wantEqual(); n != orders {
		t.Errorf("after the deletion, the index has %d orders, want %d", n, orders)
	}

	livetest.Check(t, request(t.Context(), http.MethodDelete, s.search.Address()+"/indexes/orders", new(struct{})))
	s.run("orders", "index", "--resend", address)
	s.wantEqual()

	refused := s.command("daybook", "retire", "order_search", "--reason", "test", "--actor", "test")
	if err := refused.Run(); refused.ProcessState.ExitCode() != 2 {
		t.Errorf("retiring the running mirror: %v, want exit code 2", err)
	}
	kill()
	s.run("daybook", "retire", "order_search", "--reason", "test", "--actor", "test")
	if status := s.run("daybook", "status"); strings.Contains(status, "order_search") {
		t.Errorf("the status has the retired mirror:\n%s", status)
	}
}
