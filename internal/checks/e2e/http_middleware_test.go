package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

// inRequest runs handler for a request with the key "k" behind the middleware, and returns the response and its error.
func (client apiClient) inRequest(handler func(ctx context.Context) error, headers ...string) (w *httptest.ResponseRecorder, err error) {
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(client.t.Context(), "POST", "/", nil)
	r.Header.Set(commandhttp.KeyHeader, "k")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	client.Middleware(commandhttp.Routes{SQLReads: commandhttp.NoSQL})(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err = handler(r.Context()); err != nil {
			client.WriteError(w, r, err)
		}
	})).ServeHTTP(w, r)
	return w, err
}

func TestRequestCreatesSeveralAggregatesOnce(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTopics)
	client := newAPIClient(t, app.App)
	ids := map[string]bool{}
	for _, attempt := range []string{"a a b /", "a a b c / a a b", "c b a a / b a a c"} {
		texts, queued, _ := strings.Cut(attempt, "/")
		_, err := client.inRequest(func(ctx context.Context) error {
			for text := range strings.FieldsSeq(texts) {
				reply, err := app.Send(ctx, "", openTopic{text})
				if err != nil {
					return err
				}
				ids[reply.Result.(remarkResult).Topic] = true
			}
			for text := range strings.FieldsSeq(queued) {
				operation, err := app.Enqueue(ctx, "", openTopic{"queued " + text})
				if err != nil {
					return err
				}
				ids[operation.String()] = true
			}
			return nil
		})
		livetest.Check(t, err)
	}
	if wantTopics(t, app, 8); len(ids) != 8 {
		t.Errorf("the requests got %d IDs, want 8", len(ids))
	}
}

// A client may change its preference in a retry, and a handler may queue what it could not send.
func TestRetryMayQueueWhatWasSent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, retry string // a capital letter is queued
		reused       bool
		topics       int
	}{
		"sent, then queued":      {"a b", "A B", false, 2},
		"queued, then sent":      {"A B", "a b", false, 2},
		"queued in part":         {"a B", "a b C", false, 3},
		"a sent one is left out": {"a B", "B", false, 2},
		"another request":        {"a", "B", true, 1},
	} {
		for _, pending := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", pending: ", pending), func(t *testing.T) {
				t.Parallel()
				app := apptest.NewWithTenants(t, pgtest.New(t), registerTopics)
				livetest.Check(t, app.Migrate(t.Context()))
				apptest.AddTenant(t, app, "acme")
				client := newAPIClient(t, app)
				run := func(texts string) error {
					_, err := client.inRequest(func(ctx context.Context) (err error) {
						ctx = eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: "acme"})
						for text := range strings.FieldsSeq(texts) {
							if lower := strings.ToLower(text); lower == text {
								_, err = app.Send(ctx, "", openTopic{lower})
							} else {
								_, err = app.Enqueue(ctx, "", openTopic{lower})
							}
							if err != nil {
								break
							}
						}
						return err
					})
					return err
				}
				livetest.Check(t, run(c.first))
				if !pending {
					livetest.Check(t, apptest.WaitIdle(t, apptest.Start(t, app)))
				}
				if err := run(c.retry); c.reused != errors.Is(err, eventstore.ErrReusedKey) || !c.reused && err != nil {
					t.Errorf("the retry got %v", err)
				}
				if pending {
					apptest.Start(t, app)
				}
				livetest.Check(t, apptest.WaitIdle(t, app))
				topics := livetest.QueryValue[int](t, app.Pool(), "SELECT count(*) FROM daybook.events WHERE type = 'topic.remarked'")
				failed := livetest.QueryValue[int](t, app.Pool(), "SELECT count(*) FROM daybook.operations WHERE state <> 'done'")
				if topics != c.topics || failed != 0 {
					t.Errorf("got %d topics and %d failed operations, want %d and none", topics, failed, c.topics)
				}
			})
		}
	}
}

// A retry that began with the sent command would find the first key without an outcome, and execute that command again.
func TestRequestSendsNoNumberedCommandAfterAQueuedOne(t *testing.T) {
	t.Parallel()
	type mail struct{}
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		registerTopics(app)
		daybook.Handle(app, "mail", func(context.Context, string, mail) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey())
	})
	client := newAPIClient(t, app.App)
	for range 2 {
		_, err := client.inRequest(func(ctx context.Context) error {
			_, unkeyed := app.Enqueue(ctx, "ada", mail{}) // takes no key from the other commands
			_, sent := app.Send(ctx, "", openTopic{"a"})
			_, queued := app.Enqueue(ctx, "", openTopic{"b"})
			_, named := app.Send(ctx, "", openTopic{"c"}, bus.WithKey(commandhttp.KeyFor(ctx, "c")))
			livetest.Check(t, errors.Join(unkeyed, sent, queued, named))
			_, err := app.Send(ctx, "", openTopic{"d"})
			return err
		})
		apptest.WantError(t, err, "has queued a command before it", "KeyFor")
		wantTopics(t, app, 3)
	}
}

func TestRequestSendsInTheHandlersTransaction(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTopics)
	client := newAPIClient(t, app.App)
	errRollback := errors.New("the handler rolls back")
	inTx := func(ctx context.Context, result error) error {
		return pgx.BeginFunc(ctx, app.Pool, func(tx pgx.Tx) error {
			_, first := app.WithTx(tx).Send(ctx, "", openTopic{"a"})
			_, second := app.WithTx(tx).Send(ctx, "", openTopic{"b"})
			_, queued := app.WithTx(tx).Enqueue(ctx, "", openTopic{"c"})
			return errors.Join(first, second, queued, result)
		})
	}
	_, err := client.inRequest(func(ctx context.Context) error {
		if err := inTx(ctx, errRollback); err.Error() != errRollback.Error() {
			t.Errorf("got %v, want only the rollback", err)
		}
		_, err := app.Send(ctx, "", openTopic{"d"})
		return err
	})
	apptest.WantError(t, err, "another transaction", "KeyFor")
	wantTopics(t, app, 0)
	for range 2 {
		_, err := client.inRequest(func(ctx context.Context) error {
			err := inTx(ctx, nil)
			if errors.Is(err, bus.ErrDuplicate) {
				err = nil
			}
			_, named := app.Send(ctx, "", openTopic{"d"}, bus.WithKey(commandhttp.KeyFor(ctx, "d")))
			return errors.Join(err, named)
		})
		livetest.Check(t, err)
		wantTopics(t, app, 4)
	}
}

func TestHandlerReadsWhatItHasSent(t *testing.T) {
	t.Parallel()
	app := apptest.New(t, pgtest.New(t), func(app *daybook.App) {
		apptest.RegisterOrders(app)
		app.Project(apptest.OrderStatus)
	})
	livetest.Check(t, app.Migrate(t.Context()))
	client := newAPIClient(t, app)
	placeAndRead := func(ctx context.Context) error {
		if _, err := app.Send(ctx, "1", apptest.Place{Cents: 500}); err != nil {
			return err
		}
		order, err := apptest.OrderStatus.Get(ctx, app.Pool(), "1")
		if err == nil && order.Cents != 500 {
			err = fmt.Errorf("got the order %+v", order)
		}
		return err
	}
	// No worker runs yet.
	if w, _ := client.inRequest(placeAndRead, "Prefer", "wait=0"); w.Code != 503 || w.Header().Get(commandhttp.TokenHeader) == "" {
		t.Errorf("got %d %s with %v, want 503 and a token", w.Code, w.Body, w.Header())
	}
	apptest.Start(t, app)
	_, err := client.inRequest(placeAndRead, "Prefer", "wait=30")
	livetest.Check(t, err)
}

func TestRegistrationReachesThePool(t *testing.T) {
	t.Parallel()
	var one int
	daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		registerTopics(app)
		one = livetest.QueryValue[int](t, app.Pool(), "SELECT 1")
	})
	if one != 1 {
		t.Errorf("got %d from the pool", one)
	}
}
