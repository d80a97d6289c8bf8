package pgtest_test

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func queryValue[T any](t *testing.T, pool *pgxpool.Pool, sql string, args ...any) T {
	t.Helper()
	rows, err := pool.Query(t.Context(), sql, args...)
	if err != nil {
		t.Fatal(err)
	}
	v, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[T])
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return v
}

const nameSQL = `SELECT current_database()::text`

func TestNewIsolatesTests(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	names, epochs := map[string]bool{}, map[string]bool{}
	t.Run("group", func(t *testing.T) {
		for i := range 4 {
			t.Run(fmt.Sprint(i), func(t *testing.T) {
				t.Parallel()
				pool := pgtest.New(t)
				store, err := pgstore.New(t.Context(), pool, pgstore.Config{})
				if err != nil {
					t.Fatal(err)
				}
				defer store.Close()
				// Every subtest creates the same stream, which would conflict in a shared database.
				_, err = store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("account", "1"), eventstore.NoStream,
					eventstore.EventData{Type: "account.opened", Data: []byte("x")}))
				if err != nil {
					t.Error(err)
				}
				mu.Lock()
				defer mu.Unlock()
				names[queryValue[string](t, pool, nameSQL)] = true
				epochs[store.Epoch().String()] = true
			})
		}
	})
	if len(names) != 4 || len(epochs) != 4 {
		t.Errorf("%d databases and %d epochs, want 4 of each", len(names), len(epochs))
	}
	pool := pgtest.Empty(t)
	for name := range names {
		if n := queryValue[int](t, pool, `SELECT count(*) FROM pg_database WHERE datname = $1`, name); n != 0 {
			t.Errorf("database %s was not dropped", name)
		}
	}
}

func TestCleanupEndsLeakedTransactions(t *testing.T) {
	t.Parallel()
	var name string
	t.Run("leaks a connection", func(t *testing.T) {
		pool := pgtest.Empty(t)
		name = queryValue[string](t, pool, nameSQL)
		if _, err := pool.Exec(t.Context(), `CREATE TABLE x (i int)`); err != nil {
			t.Fatal(err)
		}
		conn, err := pgx.Connect(t.Context(), pgtest.URL(pool)) // deliberately never closed
		if err != nil {
			t.Fatal(err)
		}
		for _, sql := range []string{`BEGIN`, `INSERT INTO x VALUES (1)`, `PREPARE TRANSACTION 'it''s prepared'`} {
			if _, err := conn.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
	})
	if n := queryValue[int](t, pgtest.Empty(t), `SELECT count(*) FROM pg_database WHERE datname = $1`, name); n != 0 {
		t.Errorf("database %s was not dropped", name)
	}
}

const childVariable = "DAYBOOK_TEST_CHILD"

// Several test processes start on a new server at once, as they do under go test.
func TestProcessesShareOneTemplate(t *testing.T) {
	testscale.Long(t)
	if os.Getenv(childVariable) != "" {
		pool := pgtest.New(t)
		fmt.Println("database", queryValue[string](t, pool, nameSQL))
		return
	}
	t.Parallel()
	server, err := pgserver.Start(t.Context(), pgserver.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	const processes = 6
	outputs := make([]string, processes)
	var wg sync.WaitGroup
	for i := range processes {
		wg.Go(func() {
			cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestProcessesShareOneTemplate$")
			cmd.Env = append(os.Environ(), childVariable+"=1", pgserver.TestVariable+"="+server.URL())
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Errorf("%v\n%s", err, out)
			}
			outputs[i] = string(out)
		})
	}
	wg.Wait()
	seen := map[string]bool{}
	for _, out := range outputs {
		_, rest, _ := strings.Cut(out, "database ")
		name, _, _ := strings.Cut(rest, "\n")
		seen[name] = true
	}
	if len(seen) != processes {
		t.Errorf("%d processes used %d databases", processes, len(seen))
	}
	pool, err := pgxpool.New(t.Context(), server.URL())
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	got := queryValue[string](t, pool, `SELECT string_agg(datname, ' ') FROM pg_database WHERE starts_with(datname, 'daybook_')`)
	if !strings.HasPrefix(got, "daybook_template_") || strings.Contains(got, " ") || strings.HasSuffix(got, "_new") {
		t.Errorf("got databases %s, want only one template", got)
	}
}
