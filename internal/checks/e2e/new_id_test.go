package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/aggregate/commandhttp"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// wantTopics checks the number of topics, and that each has only its first event.
func wantTopics(t *testing.T, app *daybooktest.App, want int) {
	t.Helper()
	app.Settle(t)
	versions := livetest.QueryColumn[int](t, app.Pool, "SELECT version FROM daybook.events WHERE type = 'topic.remarked'")
	if !slices.Equal(versions, slices.Repeat([]int{1}, want)) {
		t.Errorf("the events have the versions %v, want %d first ones", versions, want)
	}
}

func TestNewIDBelongsToTheKey(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{Tenants: true}, registerTopics)
	other := apptest.NewWithTenants(t, app.Pool, registerTopics)
	acme := apptest.AddTenant(t, app.App, "acme")
	var ids []string
	for _, c := range []struct {
		ctx context.Context
		key string
	}{
		{acme, "k"}, {acme, "other"}, {apptest.AddTenant(t, app.App, "globex"), "k"},
		{eventstore.WithMetadata(acme, eventstore.Metadata{Tenant: "acme", Actor: "ada"}), "k"},
	} {
		first, again := mustSend(t, c.ctx, app.App, "", openTopic{"a"}, c.key), mustSend(t, c.ctx, other, "", openTopic{"a"}, c.key)
		if again.Stream != first.Stream || !again.Repeated || slices.Contains(ids, first.Stream.ID) || again.Result.(remarkResult).Topic != first.Stream.ID {
			t.Errorf("got %+v and then %+v, after the IDs %v", first, again, ids)
		}
		ids = append(ids, first.Stream.ID)
	}
	if want := "a7ecaabe-5a46-896a-9e0c-d21ce500ea1e"; ids[0] != want {
		t.Errorf("got the ID %s, but retries across releases need %s", ids[0], want)
	}

	if _, err := app.Send(acme, "", openTopic{"b"}, bus.WithKey("k")); !errors.Is(err, eventstore.ErrReusedKey) {
		t.Errorf("another payload under the key: %v", err)
	}
	_, err := app.Send(acme, "mine", openTopic{"a"})
	apptest.WantError(t, err, "mine", `send it with the id ""`)
	_, err = app.Enqueue(acme, "mine", openTopic{"a"})
	apptest.WantError(t, err, "mine", `send it with the id ""`)

	prepared, err := app.Bus().Prepare(acme, openTopic{"a"})
	livetest.Check(t, err)
	for n, key := range []string{"k", "other"} {
		prepared.Key = key
		if reply, err := app.Bus().Dispatch(acme, prepared); err != nil || reply.Stream.ID != ids[n] {
			t.Errorf("a prepared command under the key %q: %+v, %v", key, reply, err)
		}
	}

	livetest.Exec(t, app.Pool, "TRUNCATE daybook.outcomes")
	for range 2 { // the second gets the stored refusal
		if reply, err := app.Send(acme, "", openTopic{"a"}, bus.WithKey("k")); !errors.Is(err, aggregate.ErrExists) || !reply.Refused {
			t.Errorf("an expired key: %+v, %v", reply, err)
		}
	}
	wantTopics(t, app, len(ids))

	for _, key := range []string{"", "", "queued"} {
		id, err := app.Enqueue(acme, "", openTopic{"a"}, bus.WithKey(key))
		livetest.Check(t, err)
		app.Settle(t)
		operation, err := app.Queue().Operation(acme, "acme/", id)
		livetest.Check(t, err)
		if reply := mustSend(t, acme, app.App, "", openTopic{"a"}, key); operation.Stream.ID == "" || (reply.Stream == operation.Stream) != (key != "") {
			t.Errorf("the key %q: queued for %v, and sent to %v", key, operation.Stream, reply.Stream)
		}
	}
	wantTopics(t, app, len(ids)+5)
}

func TestNewIDAndResultMoveWithTheirTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pools := map[string]*pgxpool.Pool{"s1": pgtest.New(t), "s2": pgtest.New(t)}
	shards := daybook.NewShards(pools, daybook.Config{MaxConns: apptest.FewConns, Logger: slog.New(slog.DiscardHandler)}, registerTopics)
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	livetest.Check(t, shards.Add(t.Context(), "acme", "s1"))
	ctx := daybook.WithTenant(t.Context(), "acme")
	first, err := shards.Send(ctx, "", openTopic{"a"}, bus.WithKey("k"))
	livetest.Check(t, err)
	livetest.Check(t, shards.Move(t.Context(), "acme", "s2"))
	again, err := shards.Send(ctx, "", openTopic{"a"}, bus.WithKey("k"))
	if err != nil || !again.Repeated || again.Stream != first.Stream {
		t.Errorf("after the move, got %+v, %v; want a duplicate of %+v", again, err, first)
	}
	wantResult(t, again.Result, first.Result)
}

func TestNewIDOverHTTP(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTopics)
	client := newAPIClient(t, app.App)
	commandhttp.Command(client.API, "POST /topics", commandhttp.Endpoint[openTopic]{
		Status: 201, Location: func(_ *http.Request, _ openTopic, reply bus.Reply) string { return reply.Result.(remarkResult).Topic },
	})
	for _, prefer := range []string{"wait=60", "respond-async, wait=60"} {
		id := client.want(201, "", "POST /topics", `{"Text":"a"}`, commandhttp.KeyHeader, fmt.Sprint(len(prefer)), "Prefer", prefer).Get("Location")
		client.want(201, `"Topic":"`+id+`"`, "POST /topics", `{"Text":"a"}`, commandhttp.KeyHeader, fmt.Sprint(len(prefer)), "Prefer", prefer)
		client.want(422, "", "POST /topics", `{"Text":"b"}`, commandhttp.KeyHeader, fmt.Sprint(len(prefer)), "Prefer", prefer)
	}
	wantTopics(t, app, 2)
}

// The second attempt has another order, so it cannot find its commands by counting.
func TestRetriedFunctionCreatesOnce(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, registerTopics)
	texts := []string{"twice", "twice"}
	for n := range 40 {
		texts = append(texts, fmt.Sprint(n))
	}
	for range 2 {
		ctx := keydetail.WithAttempt(t.Context(), keydetail.NewAttempt("job", slog.New(slog.DiscardHandler), func() string { return "firing" }))
		for _, text := range texts {
			mustSend(t, ctx, app.App, "", openTopic{text}, "")
			_, err := app.Enqueue(ctx, "", openTopic{text})
			livetest.Check(t, err)
		}
		slices.Reverse(texts)
	}
	wantTopics(t, app, 2*len(texts))
}

func TestSagaSendsCommandsWithNewIDsAndResults(t *testing.T) {
	t.Parallel()
	for budget, wantDispatched := range map[time.Duration]int{-1: 3, localBudget: 0} {
		open := saga.Send(func(struct{}) (string, openTopic) { return "", openTopic{"a"} })
		app := daybooktest.Start(t, withBudget(budget), func(app *daybook.App) {
			apptest.RegisterOrders(app)
			registerTopics(app)
			app.Sagas(saga.Define(saga.Process[struct{}]{
				Name: "discuss", Version: 1, Events: apptest.Events,
				Start: saga.StartOn(func(saga.Event[apptest.Placed]) struct{} { return struct{}{} }),
				Steps: []saga.Step[struct{}]{
					{Name: "first", Do: open, NothingToUndo: "test"},
					{Name: "second", Do: open, NothingToUndo: "test"},
					{Name: "remark", Do: saga.Send(func(struct{}) (string, addRemark) { return "named", addRemark{"a"} }), NothingToUndo: "test"},
				},
			}))
		})
		apptest.PlaceOrder(t, app.App, "1")
		wantTopics(t, app, 3)
		wantLines(t, "states", livetest.QueryColumn[string](t, app.Pool, "SELECT state FROM daybook.sagas"), "completed")
		if n := livetest.QueryValue[int](t, app.Pool, "SELECT count(*) FROM daybook.operations"); n != wantDispatched {
			t.Errorf("with a budget of %v, %d commands were dispatched, want %d", budget, n, wantDispatched)
		}
	}
}
