package docs

import (
	"context"
	"errors"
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
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/saga"
)

func routes(app *daybook.App) http.Handler {
	// region serve
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /trips/{trip}/seats/{seat}", func(w http.ResponseWriter, r *http.Request) {
		reply, err := app.Send(r.Context(), r.PathValue("seat"), Reserve{Trip: r.PathValue("trip")})
		switch {
		case errors.Is(err, bus.ErrInvalidCommand):
			http.Error(w, err.Error(), http.StatusBadRequest)
		case reply.Refused:
			http.Error(w, err.Error(), http.StatusConflict)
		case err != nil:
			http.Error(w, "the command failed", http.StatusInternalServerError)
		default:
			w.Header().Set("Consistency-Token", reply.Token.String())
		}
	})
	// endregion
	return mux
}

func TestAppGuideRoutes(t *testing.T) {
	t.Parallel()
	mux := routes(daybooktest.Start(t, daybook.Config{}, registerTrips).App)
	for _, want := range []int{http.StatusOK, http.StatusConflict} {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/trips/1/seats/12A", nil))
		if w.Code != want {
			t.Errorf("status %d, want %d: %s", w.Code, want, w.Body)
		}
	}
}

func TestAppGuideRejectsAnInvalidCommand(t *testing.T) {
	t.Parallel()
	mux, w := routes(daybooktest.Start(t, daybook.Config{}, registerTrips).App), httptest.NewRecorder()
	mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/trips/1/seats/%00", nil))
	if w.Code != http.StatusBadRequest {
		t.Errorf("status %d, want 400: %s", w.Code, w.Body)
	}
}

func commandAPI(app *daybook.App) (http.Handler, error) {
	api, err := commandhttp.New(commandhttp.Config{Bus: app.Bus(), Operations: app.Queue(), Caller: commandhttp.Anonymous})
	if err != nil {
		return nil, err
	}
	commandhttp.Command(api, "PUT /seats/{seat}", commandhttp.Endpoint[Reserve]{
		IfMatch: commandhttp.Optional, Status: http.StatusCreated,
		To: func(r *http.Request, _ Reserve) string { return r.PathValue("seat") },
	})
	return api, nil
}

func TestCommandsGuideOverHTTP(t *testing.T) {
	t.Parallel()
	api, err := commandAPI(daybooktest.Start(t, daybook.Config{}, registerTrips).App)
	livetest.Check(t, err)
	for _, want := range []struct {
		key    string
		status int
	}{{"a", http.StatusCreated}, {"a", http.StatusCreated}, {"b", http.StatusUnprocessableEntity}} {
		w := httptest.NewRecorder()
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/seats/12A", strings.NewReader(`{"Trip":"7"}`))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Idempotency-Key", want.key)
		if api.ServeHTTP(w, r); w.Code != want.status {
			t.Errorf("key %s: status %d, want %d: %s", want.key, w.Code, want.status, w.Body)
		}
	}
}

func TestCommandsGuide(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	type Move struct{ Trip, To string }
	var resources *aggregate.Repository[string, HolderChanged]
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		resources = daybook.Aggregate(app, ResourceType)
		daybook.Command(app, "resource.reserve", resources, Reserve.Decide)
		daybook.Handle(app, "resource.move", func(ctx context.Context, id string, c Move) (bus.Reply, error) {
			receipt, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				if err := resources.In(w, id).Decide(Release{c.Trip}.Decide); err != nil {
					return err
				}
				return resources.In(w, c.To).Decide(Reserve{c.Trip}.Decide)
			})
			return bus.Reply{Token: receipt.Token}, err
		})
	})
	var states []string
	report := func(o bus.Operation) { states = append(states, string(o.State)) }
	enqueue := func() error {
		// region enqueue
		id, err := app.Enqueue(ctx, "12A", Reserve{Trip: "7"}, bus.WithKey("request-1"), bus.InScope("shop"))
		if err != nil {
			return err
		}
		for operation, err := range app.Queue().Watch(ctx, "shop", id) {
			if err != nil {
				return err
			}
			report(operation) // the last one has the result
		}
		// endregion
		return nil
	}
	livetest.Check(t, enqueue())
	if len(states) == 0 || states[len(states)-1] != "done" {
		t.Fatalf("states %q, want done last", states)
	}
	_, err := app.Send(ctx, "12A", Move{"7", "12B"})
	livetest.Check(t, err)
	if reply, err := app.Send(ctx, "12C", Move{"8", "12B"}); !reply.Refused || !errors.Is(err, ErrTaken) {
		t.Errorf("move to a reserved seat: %+v, %v; want a refusal", reply, err)
	}
}

func TestSendRejectsKeyUsedByRepository(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTrips)
	_, err := aggregate.NewRepository(app.Store(), ResourceType).Handle(t.Context(), "12A", Reserve{"7"}.Decide,
		aggregate.WithIdempotencyKey("k", aggregate.ForRequest([]byte("7"))))
	livetest.Check(t, err)
	if _, err := app.Send(t.Context(), "12A", Reserve{"7"}, bus.WithKey("k")); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("error %v, want a reused key", err)
	}
}

// These snippets are compiled but not run. The root package tests the same calls.
func _(app *daybook.App, broker outbox.Broker) {
	// region start
	app.Sagas(saga.FromNow(Booking)) // or saga.FromBeginning(Booking)
	// endregion

	// region subscribe
	app.Publish("orders", broker)
	app.Subscribe(broker, outbox.SubscriptionConfig{Topic: "orders"})
	// endregion

	// region inbox
	app.Inbox(broker, inbox.Config{Name: "stock", Topic: "orders"},
		func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, "UPDATE stock SET reserved = reserved + 1 WHERE item = $1", m.Stream.ID)
			return err
		})
	// endregion
}
