package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
)

// routedOrders is an App with orders and their view. No worker runs until it is started.
type routedOrders struct {
	*daybook.App
	apiClient
	orders *aggregate.Repository[apptest.Order, apptest.Event]
}

func newRoutedOrders(t *testing.T) (o routedOrders) {
	o.App = apptest.New(t, pgtest.New(t), func(app *daybook.App) {
		o.orders = apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
		app.Relay(apptest.NewRecorder())
	})
	livetest.Check(t, o.Migrate(t.Context()))
	o.apiClient = newAPIClient(t, o.App)
	return o
}

// serve runs handler behind the middleware, for a request with the key "k" that does not wait for views.
func (o routedOrders) serve(routes commandhttp.Routes, request, token string, handler func(http.ResponseWriter, *http.Request) error) *httptest.ResponseRecorder {
	method, body, _ := strings.Cut(request, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(o.t.Context(), method, "/", strings.NewReader(body))
	r.Header = http.Header{commandhttp.KeyHeader: {"k"}, commandhttp.TokenHeader: {token}, "Prefer": {"wait=0"}}
	o.Middleware(routes)(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := handler(w, r); err != nil {
			o.WriteError(w, r, err)
		}
	})).ServeHTTP(w, r)
	return w
}

func (o routedOrders) wantEvents(want int) {
	o.t.Helper()
	if got := livetest.QueryValue[int](o.t, o.Pool(), "SELECT count(*) FROM daybook.events"); got != want {
		o.t.Errorf("%d events are stored, want %d", got, want)
	}
}

var withoutSQL = commandhttp.Routes{SQLReads: commandhttp.NoSQL}

func TestTokenOfARequestFollowsItsTransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		steps  string
		events int
	}{
		{"send commit", 1}, {"send answer commit", 1}, {"send rollback", 0}, {"send answer rollback", 0},
		{"savepoint send undo commit", 0}, {"handle commit", 1}, {"handle load rollback", 0}, {"send load rollback", 0},
	} {
		t.Run(c.steps, func(t *testing.T) {
			t.Parallel()
			o := newRoutedOrders(t)
			_, err := o.Send(t.Context(), "earlier", apptest.Place{Cents: 1})
			livetest.Check(t, err)
			var read error
			w := o.serve(withoutSQL, "POST", "", func(w http.ResponseWriter, r *http.Request) error {
				ctx := r.Context()
				tx, err := o.Pool().Begin(ctx)
				livetest.Check(t, err)
				for step := range strings.FieldsSeq(c.steps) {
					switch step {
					case "send":
						_, err = o.WithTx(tx).Send(ctx, "1", apptest.Place{Cents: 500})
					case "handle":
						_, err = o.orders.Handle(o.WithTx(tx).Context(ctx), "1", apptest.Place{Cents: 500}.Decide)
					case "load":
						_, err = o.orders.Load(o.WithTx(tx).Context(ctx), "1")
					case "savepoint":
						_, err = tx.Exec(ctx, "SAVEPOINT own")
					case "undo":
						_, err = tx.Exec(ctx, "ROLLBACK TO own")
					case "answer":
						err = commandhttp.WriteJSON(w, http.StatusCreated, "done")
					case "commit":
						err = tx.Commit(ctx)
					case "rollback":
						err = tx.Rollback(ctx)
					}
					livetest.Check(t, err)
				}
				_, read = apptest.OrderStatus.Get(ctx, o.Pool(), "1")
				return nil
			})
			o.wantEvents(1 + c.events)
			if c.events == 1 && !errors.As(read, new(*projection.StaleError)) {
				t.Errorf("the read after the commit got %v, want it to wait for the view", read)
			}
			if strings.Contains(c.steps, "answer") && (w.Code != http.StatusCreated || w.Body.String() != "\"done\"\n") {
				t.Errorf("got the response %d %s", w.Code, w.Body)
			}
			token, err := eventstore.ParseToken(w.Result().Header.Get(commandhttp.TokenHeader))
			livetest.Check(t, err)
			last := livetest.QueryValue[int64](t, o.Pool(), "SELECT max(position) FROM daybook.events")
			var end int64
			for _, m := range token.Marks() {
				end = max(end, m.Position.Ordinal())
			}
			if end > last || c.events == 1 && end != last {
				t.Errorf("the token ends at %d, and the log at %d", end, last)
			}
		})
	}
}

func TestRequestRetriesItsTransactionAfterADeadlock(t *testing.T) {
	t.Parallel()
	type contended struct{}
	for _, named := range []bool{false, true} {
		busy := 2
		app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
			registerTopics(app)
			daybook.Handle(app, "contended", func(context.Context, string, contended) (bus.Reply, error) {
				if busy--; busy >= 0 {
					return bus.Reply{}, eventstore.ErrBusy
				}
				return bus.Reply{}, nil
			}, bus.WithoutKey())
		})
		client := newAPIClient(t, app.App)
		for attempt := range 2 {
			w, _ := client.inRequest(func(ctx context.Context) (err error) {
				for err = eventstore.ErrBusy; errors.Is(err, eventstore.ErrBusy); {
					err = pgx.BeginFunc(ctx, app.Pool, func(tx pgx.Tx) (err error) {
						for _, c := range []any{openTopic{"a"}, openTopic{"a"}, contended{}} {
							var opts []bus.SendOption
							if named {
								opts = append(opts, bus.WithKey(commandhttp.KeyFor(ctx, fmt.Sprint(c))))
							}
							if _, err = app.WithTx(tx).Send(ctx, "", c, opts...); err != nil {
								break
							}
						}
						return err
					})
				}
				return err
			})
			if replayed := w.Header().Get(commandhttp.ReplayedHeader) != ""; w.Code != 200 || replayed != (attempt == 1) {
				t.Errorf("named %t, attempt %d: got %d %s with %v", named, attempt, w.Code, w.Body, w.Header())
			}
			wantTopics(t, app, 2)
		}
	}
}

func TestRequestsKeyGuardsItsTransaction(t *testing.T) {
	t.Parallel()
	for steps, events := range map[string]int{"handle": 1, "append": 1, "handle handle": 2, "handle send": 2, "send handle": 2, "enqueue": 0, "publish": 0} {
		t.Run(steps, func(t *testing.T) {
			t.Parallel()
			o := newRoutedOrders(t)
			livetest.Exec(t, o.Pool(), "CREATE TABLE tickets ()")
			handler := func(_ http.ResponseWriter, r *http.Request) error {
				_, err := io.ReadAll(r.Body)
				livetest.Check(t, err)
				return pgx.BeginFunc(r.Context(), o.Pool(), func(tx pgx.Tx) error {
					ctx := o.WithTx(tx).Context(r.Context())
					_, err := tx.Exec(ctx, "INSERT INTO tickets DEFAULT VALUES")
					for step := range strings.FieldsSeq(steps) {
						switch {
						case err != nil:
						case step == "handle":
							_, err = o.orders.Handle(ctx, "1", func(apptest.Order) ([]apptest.Event, error) { return []apptest.Event{apptest.Paid{}}, nil })
						case step == "append":
							_, err = o.Store().Append(ctx, eventstore.To(eventstore.StreamID{Category: "note", ID: "1"}, eventstore.AnyVersion, eventstore.EventData{Type: "noted"}))
						case step == "send":
							_, err = o.Send(ctx, "2", apptest.Place{Cents: 500})
						case step == "publish":
							err = o.WithTx(tx).Publish(ctx, outbox.Message{Topic: "tickets", Key: "1", Type: "sold", Data: []byte("1")})
						default:
							_, err = o.Enqueue(ctx, "2", apptest.Place{Cents: 500})
						}
					}
					return err
				})
			}
			for i, body := range []string{`{"seat":1}`, `{"seat": 1}`, `{"seat":2}`} {
				w := o.serve(withoutSQL, "POST "+body, "", handler)
				h := w.Result().Header
				if want := []int{2, 2, 4}[i]; w.Code/100 != want || i < 2 && events > 0 && h.Get(commandhttp.TokenHeader) == "" ||
					(h.Get(commandhttp.ReplayedHeader) != "") != (i == 1) {
					t.Errorf("request %d: got %d %s with %v", i, w.Code, w.Body, h)
				}
			}
			if tickets := livetest.QueryValue[int](t, o.Pool(), "SELECT count(*) FROM tickets"); tickets != 1 {
				t.Errorf("got %d tickets", tickets)
			}
			o.wantEvents(events)
		})
	}
}

func TestAppendThatWouldIgnoreTheKeyFails(t *testing.T) {
	t.Parallel()
	o := newRoutedOrders(t)
	_, err := o.inRequest(func(ctx context.Context) error {
		_, err := o.Store().Append(ctx, eventstore.To(eventstore.StreamID{Category: "note", ID: "1"}, eventstore.AnyVersion, eventstore.EventData{Type: "noted"}))
		return err
	})
	apptest.WantError(t, err, "would ignore the request's idempotency key", "KeyFor")
	o.wantEvents(0)
}

func TestKeyServesOneBodyWhetherItIsSentOrQueued(t *testing.T) {
	t.Parallel()
	for _, ways := range []string{"send send", "send queue", "queue queue"} {
		o := newRoutedOrders(t)
		first, second, _ := strings.Cut(ways, " ")
		order := func(way string, products ...string) int {
			return o.serve(withoutSQL, `POST ["`+strings.Join(products, `","`)+`"]`, "", func(_ http.ResponseWriter, r *http.Request) error {
				_, err := io.ReadAll(r.Body)
				for i := 0; err == nil && i < len(products); i++ {
					if way == "send" {
						_, err = o.Send(r.Context(), products[i], apptest.Place{Cents: 1})
					} else {
						_, err = o.Enqueue(r.Context(), products[i], apptest.Place{Cents: 1})
					}
				}
				return err
			}).Code
		}
		if got := fmt.Sprint(order(first, "tea"), order(second, "tea", "cake"), order(second, "tea")); got != "200 422 200" {
			t.Errorf("%s: tea, tea and cake, and tea got %s", ways, got)
		}
		livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, o.App)))
		o.wantEvents(1)
		if failed := livetest.QueryValue[int](t, o.Pool(), "SELECT count(*) FROM daybook.operations WHERE state <> 'done'"); failed != 0 {
			t.Errorf("%s: %d operations have failed", ways, failed)
		}
	}
}

func TestOnlyAQueryWaitsForDeclaredSQL(t *testing.T) {
	t.Parallel()
	o := newRoutedOrders(t)
	token := apptest.PlaceOrder(t, o.App, "1").Token.String()
	declared := projection.NewWaiter(o.Pool(), projection.WaiterConfig{}).For(apptest.OrderStatus)
	routes, nothing := commandhttp.Routes{SQLReads: declared}, func(http.ResponseWriter, *http.Request) error { return nil }
	commandhttp.Query(o.API, "GET /sql", commandhttp.Read[int]{SQLReads: declared, Load: func(context.Context, *http.Request) (int, error) { return 7, nil }})
	statuses := func() string {
		return fmt.Sprint(o.serve(routes, "GET", token, nothing).Code, o.serve(routes, "POST", token, nothing).Code, o.serve(withoutSQL, "GET", token, nothing).Code)
	}
	if got := statuses(); got != "503 200 200" {
		t.Errorf("while the view is behind, a query, a write and a query without SQL got %s", got)
	}
	o.want(503, "problem:stale", "GET /sql", "", commandhttp.TokenHeader, token, "Prefer", "wait=0")
	livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, o.App)))
	if got := statuses(); got != "200 200 200" {
		t.Errorf("once the view is current, they got %s", got)
	}
	o.want(200, "7", "GET /sql", "", commandhttp.TokenHeader, token)
}
