package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	trackedPlaced struct {
		SKUs     []string
		Customer string `privacy:"subject"`
		Email    string `privacy:"personal"`
	}
	trackedApproved  struct{}
	trackedCancelled struct{}

	trackedOrder struct {
		ID        string
		SKUs      []string
		ShipAfter time.Time
		Customer  string `privacy:"subject"`
		Email     string `privacy:"personal"`
	}
)

var trackedEvents = eventstore.NewCatalog(
	eventstore.TypeOf[trackedPlaced]("tracked.placed"), eventstore.TypeOf[trackedApproved]("tracked.approved"),
	eventstore.TypeOf[trackedCancelled]("tracked.cancelled"))

func beginTracking(e saga.Event[trackedPlaced]) trackedOrder {
	return trackedOrder{e.Stream.ID, e.Payload.SKUs, e.RecordedAt.Add(3 * oneDay), e.Payload.Customer, e.Payload.Email}
}

func trackedAnswer[E any]() []saga.Answer[trackedOrder] {
	key := saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID })
	return []saga.Answer[trackedOrder]{saga.OnKey(key, func(o trackedOrder, _ saga.Event[E]) trackedOrder { return o })}
}

func trackedProcess() saga.Definition {
	call := func(f func(trackedOrder, saga.Invocation) error) saga.Command[trackedOrder] {
		return saga.Call(func(_ context.Context, o trackedOrder, in saga.Invocation) (struct{}, error) {
			return struct{}{}, f(o, in)
		}, nil)
	}
	succeed := call(func(trackedOrder, saga.Invocation) error { return nil })
	reserve := call(func(_ trackedOrder, in saga.Invocation) error {
		if in.Item == "gone: 1/2" {
			return bus.Refuse("sold_out", errors.New("internal detail"))
		}
		return nil
	})
	ship := call(func(o trackedOrder, _ saga.Invocation) error {
		if o.ID == "lost" {
			return bus.Permanent(errors.New("internal detail"))
		}
		return nil
	})
	never := func(trackedOrder) bool { return false }
	return saga.Define(saga.Process[trackedOrder]{
		Name: "tracked", Version: 1, Events: trackedEvents, Start: saga.StartOn(beginTracking),
		CancelOn: trackedAnswer[trackedCancelled](), CancelRefused: succeed,
		Steps: []saga.Step[trackedOrder]{
			{Name: "reserve", Each: func(o trackedOrder) []string { return o.SKUs }, Do: reserve, Undo: succeed},
			{Name: "review", Do: saga.Wait[trackedOrder](), Earlier: saga.CountEarlier, Succeeded: trackedAnswer[trackedApproved](), Deadline: 2 * oneDay, NothingToUndo: "only waits"},
			{Name: "grace", Do: saga.Until(func(o trackedOrder) time.Time { return o.ShipAfter })},
			{Name: "pack", Together: []saga.Step[trackedOrder]{{Name: "box", Do: succeed, Undo: succeed}, {Name: "wrap", If: never, Do: succeed, Undo: succeed}}},
			{Name: "ship", Do: ship, Pivot: true},
		},
	})
}

func appendTracked(ctx context.Context, t *testing.T, app *daybook.App, id string, event any) eventstore.Token {
	t.Helper()
	data, err := trackedEvents.Encode(event)
	livetest.Check(t, err)
	stream := eventstore.NewStreamID("tracked", id).InTenant(eventstore.MetadataFrom(ctx).Tenant)
	result, err := app.Store().Append(ctx, eventstore.To(stream, eventstore.AnyVersion, data))
	livetest.Check(t, err)
	return result.Token
}

// describeSteps prints the steps that have started, with times counted from pastStart.
func describeSteps(steps []saga.StepProgress) string {
	var texts []string
	for _, s := range steps {
		text := s.Name + " " + string(s.Status)
		for _, detail := range []struct {
			set  bool
			text string
		}{
			{s.Code != "", " " + s.Code}, {s.TimedOut, " late"}, {s.Awaits != nil, fmt.Sprint(" for ", s.Awaits)},
			{!s.Until.IsZero(), fmt.Sprint(" until ", s.Until.Sub(pastStart))}, {s.Items != nil, " (" + describeSteps(s.Items) + ")"},
		} {
			if detail.set {
				text += detail.text
			}
		}
		if s.Status != saga.NotStarted {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, ", ")
}

func TestReadSagaFollowsAnOrder(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	app := daybooktest.StartAt(t, pastStart, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, func(app *daybook.App) { app.Sagas(trackedProcess()) })
	ctx := t.Context()
	place := func(id string, skus ...string) eventstore.Token {
		return appendTracked(ctx, t, app.App, id, trackedPlaced{skus, "customer-1", "ada@example.com"})
	}
	want := func(id string, status saga.Status, steps string) saga.Progress[trackedOrder] {
		t.Helper()
		p, err := daybook.ReadSaga[trackedOrder](ctx, app.App, "tracked", id)
		livetest.Check(t, err)
		if got := describeSteps(p.Steps); p.Status != status || got != steps {
			t.Errorf("order %s is %s with\n%s\nwant %s with\n%s", id, p.Status, got, status, steps)
		}
		if text := fmt.Sprintf("%+v", p); strings.Contains(text, "internal detail") {
			t.Errorf("the progress has an error text: %s", text)
		}
		return p
	}
	mux := http.NewServeMux()
	mux.Handle("/orders/{id}", whereIsMyOrder(app.App))
	page := func(path string) *httptest.ResponseRecorder {
		w := httptest.NewRecorder()
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
		return w
	}

	for _, id := range []string{"shipped", "lost", "unreviewed", "cancelled"} {
		token := place(id, "tea", "cup")
		got := page("/orders/" + id + "?token=" + url.QueryEscape(token.String())).Body.String()
		if !strings.HasPrefix(got, "Order "+id+" is running.") || !strings.HasSuffix(got, "  wrap: not started \nship: not started\n") {
			t.Errorf("got the page %q right after the order was placed", got)
		}
	}
	for _, id := range []string{"unknown", "a%00b", "%ff", strings.Repeat("x", 5000)} {
		if got := page("/orders/" + id).Code; got != http.StatusNotFound {
			t.Errorf("got status %d for the order %.20s, want 404", got, id)
		}
	}
	place("sold-out", "tea", "gone: 1/2")
	app.Settle(t)
	const reserved, released = "reserve completed (tea completed, cup completed), ", "reserve compensated (tea compensated, cup compensated), "
	want("sold-out", saga.Compensated, "reserve refused (tea compensated, gone: 1/2 refused sold_out)")
	p := want("shipped", saga.Running, reserved+"review waiting for [tracked.approved] until 48h0m0s")
	if p.State.Email != "ada@example.com" || p.Run != 1 || p.Version != 1 || !p.StartedAt.Equal(pastStart) || !p.EndedAt.IsZero() {
		t.Errorf("got %+v, want the first run with its decrypted state", p)
	}

	appendTracked(ctx, t, app.App, "shipped", trackedApproved{})
	appendTracked(ctx, t, app.App, "lost", trackedApproved{})
	appendTracked(ctx, t, app.App, "cancelled", trackedCancelled{})
	app.Advance(t, 2*oneDay)
	want("shipped", saga.Running, reserved+"review completed, grace waiting until 72h0m0s")
	want("unreviewed", saga.Compensated, released+"review compensated late")
	want("cancelled", saga.Compensated, released+"review compensated")

	app.Advance(t, oneDay)
	appendTracked(ctx, t, app.App, "shipped", trackedCancelled{})
	appendTracked(ctx, t, app.App, "lost", trackedCancelled{})
	app.Settle(t)
	const packed = reserved + "review completed, grace completed, pack completed (box completed, wrap skipped), "
	p = want("shipped", saga.Completed, packed+"ship completed")
	if !p.CancelRefused || p.CancelPending || p.Stuck || p.EndedAt.Sub(pastStart) != 3*oneDay {
		t.Errorf("got %+v, want an order that ended on its third day and was cancelled too late", p)
	}
	p = want("lost", saga.Running, packed+"ship failed")
	if !p.Stuck || !p.CancelPending || p.CancelRefused || p.Delayed {
		t.Errorf("got %+v, want a stuck order whose cancellation is pending", p)
	}

	place("sold-out", "tea")
	app.Settle(t)
	operator, applied := operate(t, app)
	applied(operator.Pause(ctx, admin.Of("tracked", "sold-out")))
	tx, err := app.Pool.Begin(ctx)
	livetest.Check(t, err)
	defer tx.Rollback(ctx)
	_, err = tx.Exec(ctx, "LOCK daybook.sagas, daybook.timers IN EXCLUSIVE MODE") // allows only reads without locks
	livetest.Check(t, err)
	p = want("sold-out", saga.Running, "reserve completed (tea completed), review waiting for [tracked.approved] until 120h0m0s")
	if p.Run != 2 || !p.Delayed {
		t.Errorf("got %+v, want the second run, which is paused", p)
	}
}

// trackedFlow sends a command that is refused, and sets a timer.
func trackedFlow[S any](version int, begin func(saga.Event[trackedPlaced]) S, upcasters ...eventstore.TypeOption) func(*daybook.App) {
	return func(app *daybook.App) {
		app.Sagas(saga.Define(saga.Flow[S]{
			Name: "tracked", Version: version, Events: trackedEvents, Start: saga.StartOn(begin), StateUpcasters: upcasters,
			Reactions: []saga.Reaction[S]{
				saga.React(func(s S, _ saga.Event[trackedPlaced], fx *saga.Effects) S {
					fx.Send("charge", "bank", trackedCharge{})
					fx.After("renew", 30*oneDay)
					return s
				}),
				saga.ReactTimer("renew", func(s S, _ *saga.Effects) S { return s }),
				saga.ReactReply(func(s S, _ saga.Reply, _ *saga.Effects) S { return s }),
			},
		}))
	}
}

type trackedCharge struct{}

func declineCharges(app *daybook.App) {
	daybook.Handle(app, "charge", func(context.Context, string, trackedCharge) (bus.Reply, error) {
		return bus.Reply{}, bus.Refuse("declined", errors.New("internal detail"))
	}, bus.WithoutKey(), bus.CallsOut())
}

func TestReadSagaSeparatesTenantsAndShards(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := startForum(t, func(f *forum) {
		f.more = func(app *daybook.App) {
			declineCharges(app)
			trackedFlow(1, beginTracking)(app)
		}
	})
	livetest.Check(t, f.Add(t.Context(), "initech", "s2"))
	initech := daybook.WithTenant(t.Context(), "initech")
	var app *daybook.App
	for _, ctx := range []context.Context{initech, f.acme} {
		var err error
		app, _, err = f.For(ctx)
		livetest.Check(t, err)
		email := "ada@" + eventstore.MetadataFrom(ctx).Tenant
		token := appendTracked(ctx, t, app, "42", trackedPlaced{Customer: "customer-1", Email: email})
		p, err := daybook.ReadSaga[trackedOrder](ctx, app, "tracked", "42", token)
		if err != nil || p.State.Email != email {
			t.Errorf("got %+v and the error %v, want the order of %s", p, err, email)
		}
	}
	for _, c := range []struct {
		ctx  context.Context
		key  string
		want error
	}{
		{f.globex, "42", daybook.ErrNoInstance},
		{f.globex, "acme/42", daybook.ErrNoInstance},
		{t.Context(), "acme/42", eventstore.ErrNoTenant},
		{initech, "42", eventstore.ErrUnknownTenant}, // it is on the other shard
	} {
		if _, err := daybook.ReadSaga[trackedOrder](c.ctx, app, "tracked", c.key); !errors.Is(err, c.want) {
			t.Errorf("key %q for the tenant %q: got %v, want %v", c.key, eventstore.MetadataFrom(c.ctx).Tenant, err, c.want)
		}
	}

	livetest.Check(t, apptest.WaitIdle(t, app))
	status, err := app.Forget(f.acme, "customer-1", "ann", "a request")
	wantErrorForRemains(t, status, err)
	p, err := daybook.ReadSaga[trackedOrder](f.acme, app, "tracked", "42")
	if err != nil || p.State.Email != privacy.ErasedFor("customer-1") {
		t.Errorf("got %+v and the error %v, want an erased address", p, err)
	}
}

func TestReadSagaAcrossVersionsWithoutWorkers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type first struct{ Amount int }
	type renamed struct{ Sum int }
	type second struct{ Amount string }
	v1 := trackedFlow(1, func(saga.Event[trackedPlaced]) first { return first{7} })
	v1Renamed := trackedFlow(1, func(saga.Event[trackedPlaced]) renamed { return renamed{} }, eventstore.RenameField(1, "Amount", "Sum"))
	v2 := trackedFlow(2, func(saga.Event[trackedPlaced]) second { return second{"seven"} })
	cfg := configWithKeyset(t)
	cfg.MaxConns = apptest.FewConns + 2
	cfg.Clock = func() time.Time { return pastStart }
	pool := pgtest.New(t)
	newApp := func(role daybook.Role, register ...func(*daybook.App)) *daybook.App {
		cfg.Roles = []daybook.Role{role}
		app := daybook.New(pool, cfg)
		t.Cleanup(app.Close)
		for _, r := range append(register, declineCharges) {
			r(app)
		}
		return app
	}
	ctx, event := t.Context(), trackedPlaced{Customer: "customer-1"}
	worker := apptest.Start(t, newApp(daybook.Workers, v1))
	old := newApp(daybook.API, v1)
	_, err := daybook.ReadSaga[first](ctx, old, "tracked", "1", appendTracked(ctx, t, old, "1", event))
	livetest.Check(t, err)
	livetest.Check(t, apptest.WaitIdle(t, worker))
	worker.Close()

	token := appendTracked(ctx, t, old, "2", event)
	short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err = daybook.ReadSaga[first](short, old, "tracked", "2", token)
	if !errors.As(err, new(*projection.StaleError)) || errors.Is(err, daybook.ErrNoInstance) {
		t.Errorf("got %v while no worker runs, want a StaleError", err)
	}

	app := apptest.Start(t, newApp(daybook.Workers, v1Renamed, v2))
	p, err := daybook.ReadSaga[renamed](ctx, app, "tracked", "1")
	if steps := describeSteps(p.Steps); err != nil || p.State.Sum != 7 || steps != "charge refused declined" || p.Timers["renew"].Sub(pastStart) != 30*oneDay {
		t.Errorf("got %+v and the error %v, want the upcast state, a refused charge and a timer", p, err)
	}
	_, err = daybook.ReadSaga[second](ctx, app, "tracked", "1")
	apptest.WantError(t, err, "version 1", "renamed", "second", "an interface")
	either, err := daybook.ReadSaga[any](ctx, app, "tracked", "2", token)
	if err != nil || either.State != (second{"seven"}) || either.Version != 2 {
		t.Errorf("got %+v and the error %v, want the state of version 2", either, err)
	}
	if _, err := daybook.ReadSaga[first](ctx, old, "tracked", "2"); !errors.Is(err, eventstore.ErrNewerVersion) {
		t.Errorf("got %v in a process without version 2, want ErrNewerVersion", err)
	}
	_, err = daybook.ReadSaga[first](ctx, app, "traced", "1")
	apptest.WantError(t, err, "traced", "App.Sagas")
}
