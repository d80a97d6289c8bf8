package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection/admin"
)

// standing is what every view of progress says about a consumer.
type standing struct {
	Checkpoint, Blocked int64
	Workers             string
	Waiting             bool // an event or message waits for it
}

// The store has every kind of consumer. Its workers have stopped, so that all views read the same state.
func TestViewsOfProgressAgree(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pool := t.Context(), pgtest.New(t)
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	t.Cleanup(func() { livetest.Check(t, broker.Close()) })
	orders, inline := apptest.StatusView("status"), apptest.StatusView("inline")
	inline.Inline = true
	audit := onPlaced("audit", func(_ context.Context, id string) error {
		if id == "bad" {
			return errors.New("refused")
		}
		return nil
	})
	newApp := func() *daybook.App {
		cfg := oneAttempt()
		cfg.MaxConns = apptest.FewConns
		app := daybook.New(pool, cfg)
		t.Cleanup(app.Close)
		apptest.RegisterOrders(app)
		app.Project(orders, inline, audit)
		app.Sagas(apptest.Checkout)
		app.Publish("orders", broker)
		app.Inbox(broker, inbox.Config{Name: "mail", Topic: "orders"}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
		return app
	}
	first := newApp()
	livetest.Check(t, first.Migrate(ctx))
	stop := livetest.Start(t, func(ctx context.Context) error { return first.Run(ctx) })
	apptest.PlaceOrder(t, first, "good")
	livetest.Check(t, apptest.WaitIdle(t, first))
	apptest.PlaceOrder(t, first, "bad")
	livetest.Until(t, pool, "the sagas end", `SELECT count(ended_at) = 2 FROM daybook.sagas`)
	livetest.Until(t, pool, "the key is parked", `SELECT EXISTS (SELECT FROM daybook.parked WHERE state = 'parked')`)
	livetest.Until(t, pool, "the inbox has run", `SELECT EXISTS (SELECT FROM daybook.consumers WHERE consumer = 'mail')`)
	livetest.Until(t, pool, "the replies are applied", `
SELECT NOT EXISTS (SELECT FROM daybook.segments g JOIN daybook.outbox o ON o.topic = g.consumer WHERE o.last_position > g.floor)`)
	stop()

	app, projections := newApp(), admin.New(pool, "")
	apptest.PlaceOrder(t, app, "late")
	_, err := app.Enqueue(ctx, "queued", apptest.Place{Cents: 1})
	livetest.Check(t, err)
	livetest.Check(t, projections.Rebuild(ctx, "status"))
	livetest.Check(t, projections.Pause(ctx, "audit", 1))
	// The pause has reserved the lease of audit. A process that no longer advances holds those of status and the relay.
	livetest.Exec(t, pool, `UPDATE daybook.segments SET expires_at = now() + interval '1 hour' WHERE consumer = 'audit'`)
	livetest.Exec(t, pool, `UPDATE daybook.segments SET owner = 'host/1/a', expires_at = now() + interval '1 hour' WHERE consumer IN ('status', 'outbox-relay') AND version > 0`)

	store, err := app.Open(ctx)
	livetest.Check(t, err)
	status, err := store.Status(ctx)
	livetest.Check(t, err)
	want := standingsOf(status)
	for name, expected := range map[string]standing{
		"status 1": {Workers: "host/1/a", Waiting: true}, "status -1": {Waiting: true}, "inline 1": {}, "audit 1": {Blocked: 1, Waiting: true},
		"saga-checkout 1": {Waiting: true}, "saga-checkout-replies 1": {}, "commands 1": {Waiting: true},
		"outbox-relay 2": {Workers: "host/1/a", Waiting: true}, "mail 1": {},
	} {
		got, listed := want[name]
		expected.Checkpoint = got.Checkpoint
		if !listed || got != expected {
			t.Errorf("Store.Status of %s: got %+v, want %+v", name, got, expected)
		}
	}
	agrees := func(view, name string, version int, got standing) {
		t.Helper()
		if expected := want[fmt.Sprint(name, " ", version)]; got != expected {
			t.Errorf("%s of %s %d: got %+v, but Store.Status has %+v", view, name, version, got, expected)
		}
	}
	stored := func(version int, shadow bool) int {
		if shadow {
			return -version
		}
		return version
	}

	reading, err := overview.Read(ctx, pool, "")
	if err != nil || len(reading.Consumers) != len(want) {
		t.Fatalf("got %d consumers in the overview, want %d: %v", len(reading.Consumers), len(want), err)
	}
	for _, c := range reading.Consumers {
		agrees("the overview", c.Name, stored(c.Version, c.Shadow), standing{c.Checkpoint, c.DeadLetters.Count, strings.Join(c.Owners, ", "), c.Lag.Count > 0})
	}

	builds, err := projections.List(ctx)
	if err != nil || len(builds) != 4 {
		t.Fatalf("got the builds %+v, want 4: %v", builds, err)
	}
	for _, b := range builds {
		got := standing{b.Applied, int64(b.Parked), strings.Join(b.Owners, ", "), b.Applied < b.Head}
		if b.Name == "inline" && b.Applied == b.Head { // its Head is the last event, which the queued command follows
			got.Checkpoint = status.SafeHead.Ordinal()
		}
		agrees("admin.Status", b.Name, stored(b.Version, b.Role == "shadow"), got)
	}

	lags, err := progress.Read(ctx, pool, progress.Query{Schema: "daybook", Names: []string{"status", "audit"}, Version: 1, Blocked: true, Lag: progress.Exact})
	if err != nil || len(lags) != 2 {
		t.Fatalf("got the lags %+v, want 2: %v", lags, err)
	}
	for _, c := range lags {
		s := c.Slowest()
		agrees("the exact lag", c.Name, c.Version, standing{s.Checkpoint, c.Blocked().Parked, strings.Join(c.Workers(), ", "), s.Newest > s.Checkpoint && c.Age(s.Oldest) > 0})
	}

	if !slices.ContainsFunc(store.Health(ctx).Parts, func(h eventstore.Health) bool {
		return h.Component == "relay" && h.Ready && strings.Contains(h.Reason, "the oldest unsent message has waited")
	}) {
		t.Errorf("got the health %+v, want a ready relay with unsent messages", store.Health(ctx))
	}

	letters, err := letteradmin.New(pool, deadletter.Config{})
	livetest.Check(t, err)
	blocked, err := letteradmin.Status(ctx, letters)
	if err != nil || len(blocked) != 1 || blocked[0].Consumer != "audit" || blocked[0].Parked != 1 {
		t.Fatalf("got the blocked keys %+v, want one of audit: %v", blocked, err)
	}
	if !slices.ContainsFunc(lags, func(c progress.Consumer) bool { return c.Blocked().Since.Equal(blocked[0].Oldest) }) {
		t.Errorf("got the lags %+v, want a key that is blocked since %v", lags, blocked[0].Oldest)
	}
	apptest.WantError(t, apptest.WaitIdle(t, app), `projection "audit" failed at "order.placed"`, "daybook deadletter redrive")
}

// standingsOf combines the segments of each consumer. Its keys are the name and the stored version.
func standingsOf(status postgres.Status) map[string]standing {
	all := map[string]standing{}
	for _, c := range status.Consumers {
		name := fmt.Sprint(c.Consumer, " ", c.Version)
		s, seen := all[name]
		if !seen || c.Applied.Ordinal() < s.Checkpoint {
			s.Checkpoint = c.Applied.Ordinal()
		}
		s.Blocked += c.Parked
		s.Workers = max(s.Workers, c.Owner)
		s.Waiting = s.Waiting || !c.Oldest.IsZero()
		all[name] = s
	}
	return all
}
