package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
)

// apiClient sends requests directly to an App's HTTP command API.
type apiClient struct {
	*commandhttp.API
	t *testing.T
}

func newAPIClient(t *testing.T, app *daybook.App) apiClient {
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Logger: slog.New(slog.DiscardHandler), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	t.Cleanup(api.Close)
	return apiClient{api, t}
}

// want sends a request such as "POST /a", and checks that the response has the status and contains text. headers holds
// alternating names and values.
func (client apiClient) want(status int, text, request, body string, headers ...string) http.Header {
	client.t.Helper()
	method, target, _ := strings.Cut(request, " ")
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	if client.ServeHTTP(w, r); w.Code != status || !strings.Contains(w.Body.String(), text) {
		client.t.Errorf("%s %s: status %d, want %d with %q: %s", request, body, w.Code, status, text, w.Body)
	}
	return w.Header()
}

func pathID[C any](r *http.Request, _ C) string { return r.PathValue("id") }

func TestHTTPStatusesOfARunningApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type note struct {
		Text string
		Tags map[string][]string
	}
	errSoldOut := errors.New("sold out")
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		orders := daybook.Aggregate(app, apptest.OrderType)
		daybook.Command(app, "order.place", orders, apptest.Place.Decide, aggregate.Refuses("sold_out", errSoldOut))
		daybook.Handle(app, "order.note", func(ctx context.Context, id string, _ note) (bus.Reply, error) {
			receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error { return orders.In(w, id).Decide(apptest.Pay{}.Decide) })
			return bus.Reply{Token: receipt.Token}, err
		})
		app.Project(apptest.OrderStatus, projection.Projection{Name: "stock", Version: 1, ForeignTables: true, Inline: true, Events: apptest.Events, Handlers: []projection.Handler{
			projection.Handle(func(_ context.Context, _ pgx.Tx, e projection.Event[apptest.Placed]) error {
				return map[int64]error{13: fmt.Errorf("%w until May", errSoldOut), 14: errors.New("a bug")}[e.Payload.Cents]
			}),
		}})
	})
	client := newAPIClient(t, app.App)
	commandhttp.Command(client.API, "POST /orders/{id}", commandhttp.Endpoint[apptest.Place]{To: pathID[apptest.Place], Key: commandhttp.KeyOptional})
	commandhttp.Command(client.API, "POST /notes/{id}", commandhttp.Endpoint[note]{To: pathID[note], Key: commandhttp.KeyOptional,
		Fill: func(r *http.Request, n *note) error {
			n.Tags = map[string][]string{"tag": {r.URL.Query().Get("tag"), r.Header.Get("Tag")}}
			return nil
		}})
	commandhttp.Query(client.API, "GET /order", commandhttp.Read[apptest.Order]{SQLReads: commandhttp.NoSQL, Load: func(ctx context.Context, r *http.Request) (apptest.Order, error) {
		token, _ := eventstore.ParseToken(r.Header.Get(commandhttp.TokenHeader)) // the API has already validated the token
		return apptest.OrderStatus.Get(ctx, app.Pool, r.URL.Query().Get("id"), projection.AtLeast(token))
	}})
	commandhttp.Query(client.API, "GET /orders", commandhttp.Read[any]{SQLReads: commandhttp.NoSQL, Load: func(ctx context.Context, r *http.Request) (any, error) {
		query := projection.Query{After: r.URL.Query().Get("after"), Where: map[string]any{"status": r.URL.Query().Get("status")}}
		return apptest.OrderStatus.Find(ctx, app.Pool, query)
	}})
	const key, replayed = commandhttp.KeyHeader, commandhttp.ReplayedHeader

	t.Run("reads", func(t *testing.T) {
		client := apiClient{client.API, t}
		client.want(404, "not-found", "GET /order?id=missing", "")
		foreign := eventstore.MakeToken(uuid.New(), eventstore.Mark{Position: eventstore.PositionAt(9)})
		client.want(410, "other-history", "GET /order?id=1", "", commandhttp.TokenHeader, foreign.String())
		client.want(400, "is not a cursor", "GET /orders?after=nonsense", "")
		for _, target := range []string{"/order?id=a%00", "/order?id=%ff", "/orders?status=a%00", "/orders?status=%ff"} {
			client.want(400, "syntax", "GET "+target, "")
		}
	})
	t.Run("inline refusal", func(t *testing.T) {
		client := apiClient{client.API, t}
		for _, want := range []string{"", "true"} {
			if h := client.want(422, `"detail":"sold out until May"`, "POST /orders/1", `{"Cents": 13}`, key, "a"); h.Get(replayed) != want {
				t.Errorf("headers %v, want %s: %q", h, replayed, want)
			}
		}
		client.want(422, "sold out until May", "POST /orders/1", `{"Cents": 13}`, "Prefer", "respond-async, wait=30")
		client.want(500, "fault", "POST /orders/1", `{"Cents": 14}`)
		if reply, err := app.Send(t.Context(), "1", apptest.Place{Cents: 13}); !errors.Is(err, errSoldOut) || !reply.Refused || reply.Code != "sold_out" {
			t.Errorf("reply %+v, error %v", reply, err)
		}
		livetest.Until(t, app.Pool, "nothing was appended", "SELECT count(*) = 0 FROM daybook.events")
	})
	t.Run("invalid text", func(t *testing.T) {
		client := apiClient{client.API, t}
		for _, text := range []string{`a\u0000`, `\\\u0000`, `\ud83d`, `\ude00\ud83d`, `\ud83d\u0041`} {
			client.want(400, `"field":"Text"`, "POST /notes/2", `{"Tags": {}, "Text": "`+text+`"}`)
		}
		client.want(400, `"field":"Tags"`, "POST /notes/2", `{"Tags": {"\u0000": []}}`, "Prefer", "respond-async")
		client.want(400, `"field":"tag"`, "POST /notes/2?tag=%00", `{}`)
		client.want(400, `"field":"Tag"`, "POST /notes/2", `{}`, "Tag", "caf\xe9")
		client.want(204, "", "POST /notes/2?unused=%ff", `{"Text": "\\u0000 \ud83d\ude00 \u00e9\n\\"}`)
	})
	t.Run("custom handler", func(t *testing.T) {
		client := apiClient{client.API, t}
		for _, want := range []string{"", "true"} {
			if h := client.want(204, "", "POST /notes/3", `{}`, key, "b"); h.Get(replayed) != want {
				t.Errorf("headers %v, want %s: %q", h, replayed, want)
			}
			if reply, err := app.Send(t.Context(), "4", note{}, bus.WithKey("c")); err != nil || reply.Repeated != (want == "true") {
				t.Errorf("reply %+v, error %v", reply, err)
			}
		}
	})
	t.Run("full disk", func(t *testing.T) {
		client := apiClient{client.API, t}
		livetest.Exec(t, app.Pool, `
CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
CREATE TRIGGER full_disk BEFORE INSERT ON daybook.events FOR EACH ROW EXECUTE FUNCTION full_disk();
CREATE TRIGGER full_disk BEFORE INSERT ON daybook.operations FOR EACH ROW EXECUTE FUNCTION full_disk()`)
		for _, prefer := range []string{"", "respond-async"} {
			if h := client.want(503, "unavailable", "POST /orders/5", `{"Cents": 1}`, key, "d", "Prefer", prefer); h.Get("Retry-After") == "" {
				t.Errorf("no Retry-After in %v", h)
			}
		}
		// Dropping the triggers would lock the table and its partitions, which can deadlock with the workers' reads.
		livetest.Exec(t, app.Pool, "CREATE OR REPLACE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$")
		client.want(204, "", "POST /orders/5", `{"Cents": 1}`, key, "d")
	})
}

func TestCommandsOverHTTP(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, apptest.WithSagas())
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: commandhttp.Anonymous})
	livetest.Check(t, err)
	defer api.Close()
	commandhttp.Command(api, "POST /orders/{id}", commandhttp.Endpoint[apptest.Place]{
		To: func(r *http.Request, _ apptest.Place) string { return r.PathValue("id") },
	})
	for _, c := range []struct {
		id, key, prefer string
		status          int
	}{{"1", "a", "", 204}, {"2", "b", "respond-async", 202}, {"3", "a", "", 422}} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/orders/"+c.id, strings.NewReader(`{"Cents": 5}`))
		r.Header = http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {c.key}, "Prefer": {c.prefer}}
		if api.ServeHTTP(w, r); w.Code != c.status {
			t.Errorf("%+v: got status %d: %s", c, w.Code, w.Body)
		}
	}
	app.Settle(t)
	apptest.WantStatus(t, app.Pool, apptest.OrderStatus, "1", "placed")
	apptest.WantStatus(t, app.Pool, apptest.OrderStatus, "2", "placed")
}
