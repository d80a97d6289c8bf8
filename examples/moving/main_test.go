package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection"
)

// fixture is a shop in the test's process, whose table has the customers ada, bob and eve.
type fixture struct {
	*testing.T
	*shop
	keyset string
}

func newKeyset(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "keyset.json")
	exampletest.Check(t, privacy.AddLocalKey(path))
	return path
}

func openFixture(t *testing.T, pool *pgxpool.Pool, keyset string) fixture {
	f := fixture{t, newShop(pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)}}, io.Discard), keyset}
	t.Cleanup(f.close)
	f.do("setup")
	return f
}

func newFixture(t *testing.T) fixture {
	f := openFixture(t, exampletest.Database(t), newKeyset(t))
	exampletest.Exec(t, f.pool, `INSERT INTO customers SELECT id, id || '@example.com', initcap(id), 100 FROM unnest('{ada,bob,eve}'::text[]) id`)
	return f
}

func (f fixture) do(command string) {
	f.Helper()
	exampletest.Check(f, f.run(f.Context(), strings.Fields(command)...))
}

func (f fixture) refuses(command, text string) {
	f.Helper()
	f.wantError(f.run(f.Context(), strings.Fields(command)...), text)
}

func (f fixture) wantError(err error, text string) {
	f.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		f.Fatalf("got %v, want an error with %q", err, text)
	}
}

// request sends a request such as "POST /customers/ada/credit cents=5", and returns the body of the response.
func (f fixture) request(key, request string, status int) string {
	f.Helper()
	words := append(strings.Fields(request), "")
	r := httptest.NewRequestWithContext(f.Context(), words[0], words[1], strings.NewReader(words[2]))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if key != "" {
		r.Header.Set("Idempotency-Key", strconv.Quote(key))
	}
	w := httptest.NewRecorder()
	handler, err := f.routes()
	exampletest.Check(f, err)
	handler.ServeHTTP(w, r)
	if w.Code != status {
		f.Fatalf("%s: %d %s, want %d", request, w.Code, w.Body, status)
	}
	return w.Body.String()
}

func (f fixture) wantRow(id string, want Customer) {
	f.Helper()
	var got Customer
	exampletest.Check(f, json.Unmarshal([]byte(f.request("", "GET /customers/"+id, http.StatusOK)), &got))
	if got != want {
		f.Fatalf("%s is %+v, want %+v", id, got, want)
	}
}

// wantRefusals sends requests that every phase must refuse in the same way.
func (f fixture) wantRefusals() {
	f.Helper()
	f.request("no", "POST /customers email=EVE@example.com&name=Other", http.StatusConflict)
	f.request("no", "POST /customers/ada/email email=eve@example.com", http.StatusConflict)
	if body := f.request("no", "POST /customers/ada/credit cents=-9999", http.StatusUnprocessableEntity); !strings.Contains(body, `"rule":"credit_too_low"`) {
		f.Fatalf("the refusal %s lacks its code", body)
	}
	f.request("no", "POST /customers/nobody/credit cents=1", http.StatusNotFound)
	f.request("no", "POST /customers email=nul@example.com&name=%00", http.StatusBadRequest)
	f.request("", "POST /customers/ada/credit cents=1", http.StatusBadRequest)
}

func TestMovesInAndGoesBack(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	ada := Customer{"ada@example.com", "Ada", 100}
	var keys []string
	// write adds credit under a new key, and retries the requests of all earlier phases.
	write := func(key string) {
		t.Helper()
		keys = append(keys, key)
		for _, key := range keys {
			f.request(key, "POST /customers/ada/credit cents=5", http.StatusOK)
		}
		ada.Credit += 5
		f.wantRefusals()
		f.wantRow("ada", ada)
	}
	// wantFence checks that a script and a command from elsewhere are refused, unless the phase is theirs.
	wantFence := func(now phase) {
		t.Helper()
		if _, err := f.pool.Exec(t.Context(), "UPDATE customers SET credit = credit"); now == back {
			exampletest.Check(t, err)
		} else {
			f.wantError(err, "is refused in the phase "+string(now))
		}
		if _, err := f.app.Send(t.Context(), "ada", AddCredit{0}); now == commands {
			exampletest.Check(t, err)
		} else {
			f.wantError(err, "is refused in the phase "+string(now))
		}
	}

	write("in tables")
	f.refuses("backfill", "a backfill needs")
	f.refuses("phase commands", "3 customers differ")

	f.do("phase both")
	write("in both")
	wantFence(both)
	f.refuses("phase commands", `2 customers differ between table and view, such as "bob"`)
	f.do("backfill")
	f.do("backfill")

	f.do("phase commands")
	write("in commands")
	wantFence(commands)
	f.request("rename", "POST /customers/bob/email email=robert@example.com", http.StatusOK)
	id := strings.Trim(f.request("new", "POST /customers email=bob@example.com&name=Bo", http.StatusOK), "\"\n")
	f.wantRow(id, Customer{"bob@example.com", "Bo", 0})
	f.do("compare")

	f.do("phase both")
	write("in both again")
	f.do("compare")

	f.do("phase back")
	write("after going back")
	wantFence(back)
	f.refuses("compare", `1 customers differ between table and view, such as "ada"`)
	f.refuses("phase both", `"both" cannot follow "back"`)
	f.refuses("phase tables", `"tables" cannot follow "back"`)
	f.refuses("backfill", "a backfill needs")
}

// The backfill has read three rows. Before it stores them, one customer gives up an address, and another takes it.
func TestRequestsWinOverAnOlderCopy(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.do("phase both")
	var copies []eventstore.Event[any]
	for event, err := range f.openingEvents(t.Context()) {
		exampletest.Check(t, err)
		copies = append(copies, event)
	}
	f.request("1", "POST /customers/ada/email email=lovelace@example.com", http.StatusOK)
	f.request("2", "POST /customers/bob/email email=ada@example.com", http.StatusOK)
	result, err := f.app.Import(t.Context(), func(yield func(eventstore.Event[any], error) bool) {
		for _, event := range copies {
			if !yield(event, nil) {
				return
			}
		}
	}, daybook.ImportOptions{LeaveOutChanged: true})
	if err != nil || result.Imported != 1 || len(result.LeftOut) != 2 {
		t.Fatalf("got %+v, %v, want eve imported, and the others left out", result, err)
	}
	f.do("phase commands")
	f.request("3", "POST /customers/eve/email email=ada@example.com", http.StatusConflict)
	f.request("4", "POST /customers/eve/email email=bob@example.com", http.StatusOK)
}

// writerFunc is an io.Writer that calls a function.
type writerFunc func()

func (w writerFunc) Write(p []byte) (int, error) { w(); return len(p), nil }

// No worker runs, so the erasures stay pending, and the rows of the forgotten customers are still in the table.
func TestBackfillOmitsForgottenCustomers(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	f := newFixture(t)
	exampletest.Exec(t, f.pool, `INSERT INTO customers SELECT 'c' || n, n || '@example.com', 'C', 0 FROM generate_series(1, 3000) n`)
	f.do("phase both")
	f.request("", "DELETE /customers/bob", http.StatusOK)
	f.out = writerFunc(func() { f.request("", "DELETE /customers/eve", http.StatusOK) }) // the last row, after the first commit
	f.do("backfill")
	f.out = io.Discard
	f.do("phase commands")
	f.request("1", "POST /customers/ada/email email=bob@example.com", http.StatusConflict) // taken only in the table
	if n := exampletest.QueryValue[int](t, f.pool, "SELECT count(*) FROM readmodels.customer"); n != 3001 {
		t.Errorf("the view has %d customers, want all 3001 who are not forgotten", n)
	}
}

// The statements are those of README.md.
func TestMovesInAgainWithAnEmptyStore(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.do("phase both")
	f.do("backfill")
	f.do("phase back")
	f.request("1", "POST /customers/ada/email email=lovelace@example.com", http.StatusOK)
	f.request("2", "POST /customers/bob/email email=ada@example.com", http.StatusOK)
	f.close()

	readme, err := os.ReadFile("README.md")
	exampletest.Check(t, err)
	_, statements, _ := strings.Cut(string(readme), "```sql\n")
	statements, _, _ = strings.Cut(statements, "```")
	exampletest.Exec(t, f.pool, statements)
	f = openFixture(t, f.pool, f.keyset)
	for _, command := range []string{"phase both", "backfill", "phase commands"} {
		f.do(command)
	}
	bob, err := f.customers.Load(t.Context(), "bob")
	if want := (Customer{"ada@example.com", "Bob", 100}); err != nil || bob.State != want {
		t.Errorf("bob is %+v, %v, want %+v", bob.State, err, want)
	}
}

// A later release ends the move as the guide says: its version of oldTable is not inline, and does nothing.
func TestLaterReleaseNeedsNoTable(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	f := newFixture(t)
	for _, command := range []string{"phase both", "backfill", "phase commands"} {
		f.do(command)
	}
	f.request("1", "POST /customers/ada/credit cents=5", http.StatusOK)

	exampletest.Exec(t, f.pool, "ALTER TABLE customers DROP CONSTRAINT customers_email_key, DROP CONSTRAINT customers_credit_check")
	app := daybook.New(f.pool, daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(f.keyset)}})
	defer app.Close()
	daybook.Command(app, "customer.add-credit", daybook.Aggregate(app, CustomerType), AddCredit.Decide)
	app.Project(Customers, projection.Projection{
		Name: oldTable.Name, Version: 2, ForeignTables: true, Events: Events,
		Handlers: []projection.Handler{projection.Handle(func(context.Context, pgx.Tx, projection.Event[CreditAdded]) error { return nil })},
	})
	exampletest.Check(t, app.Migrate(t.Context()))
	_, err := app.Send(t.Context(), "ada", AddCredit{1000})
	exampletest.Check(t, err)
	f.request("2", "POST /customers/ada/credit cents=-995", http.StatusOK) // the earlier release is still serving
	exampletest.Exec(t, f.pool, "DROP TABLE customers, move")
	exampletest.Check(t, app.Run(t.Context(), func(ctx context.Context) error {
		if _, err := app.Send(ctx, "ada", AddCredit{1}); err != nil {
			return err
		}
		return app.WaitIdle(ctx)
	}))
	if ada, err := Customers.Get(t.Context(), f.pool, "ada"); err != nil || ada.Credit != 111 {
		t.Errorf("ada is %+v, %v, want the credit 111", ada, err)
	}
}
