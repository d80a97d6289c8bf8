package e2e_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

type (
	memberJoined struct {
		Member string `privacy:"subject"`
		Email  string `privacy:"personal"`
	}
	joinClub    memberJoined
	greetMember memberJoined
	clubMember  struct{ Email string }
)

func (c joinClub) decide(clubMember) ([]any, error) { return []any{memberJoined(c)}, nil }

var (
	annJoins     = joinClub{"ann", "PII-ann@example.com"}
	joinEvents   = eventstore.NewCatalog(eventstore.TypeOf[memberJoined]("member.joined"))
	memberType   = aggregate.Define("member", func(_ clubMember, e any) clubMember { return clubMember{e.(memberJoined).Email} }, joinEvents)
	contactsView = projection.View[string, clubMember]{Name: "contacts", Version: 1, Events: joinEvents, Folds: []projection.Fold[string, clubMember]{
		projection.On(projection.ByStream, func(_ clubMember, e projection.Event[memberJoined]) clubMember { return clubMember{e.Payload.Email} }),
	}}
	welcomeSaga = greetingSaga(func(e memberJoined) greetMember { return greetMember(e) }, func(s greetMember) greetMember { return s })
)

func greetingSaga[S any](begin func(memberJoined) S, greet func(S) greetMember) saga.Definition {
	step := func(name string) saga.Step[S] {
		return saga.Step[S]{Name: name, Do: saga.Send(func(s S) (string, greetMember) { return name, greet(s) }), NothingToUndo: "test"}
	}
	return saga.Define(saga.Process[S]{
		Name: "welcome", Version: 1, Events: joinEvents, Steps: []saga.Step[S]{step("first"), step("second")},
		Start: saga.StartOn(func(e saga.Event[memberJoined]) S { return begin(e.Payload) }),
	})
}

// greeter registers a view and one saga of each kind, all of which use an email address. It records the address
// that each greeting command receives.
type greeter struct{ greeted sync.Map }

func (c *greeter) register(app *daybook.App) {
	c.registerCommands(app)
	greet := func(to string) saga.Trigger {
		return saga.When(func(e saga.Event[memberJoined]) (string, greetMember) { return to, greetMember(e.Payload) })
	}
	app.Project(contactsView)
	app.Sagas(welcomeSaga, saga.NewReactor("react", joinEvents, greet("reactor")),
		saga.After("remind", time.Millisecond, joinEvents, greet("after"), saga.Unless()))
}

func (c *greeter) registerCommands(app *daybook.App) {
	members := daybook.Aggregate(app, memberType)
	daybook.Command(app, "member.join", members, joinClub.decide)
	daybook.Handle(app, "member.greet", func(ctx context.Context, id string, g greetMember) (bus.Reply, error) {
		c.greeted.Store(id, g.Email)
		_, err := members.Handle(ctx, id, func(clubMember) ([]any, error) { return nil, nil })
		return bus.Reply{Result: g}, err
	}, bus.CallsOut())
}

func (c *greeter) wantGreeted(t *testing.T, email string, ids ...string) {
	t.Helper()
	for _, id := range ids {
		livetest.Eventually(t, id+" greets "+email, func() bool { got, _ := c.greeted.Load(id); return got == email })
	}
}

func enqueueAndWait(t *testing.T, app *daybooktest.App, command any, key string) bus.Operation {
	t.Helper()
	id, err := app.Enqueue(t.Context(), "ann", command, bus.WithKey(key))
	livetest.Check(t, err)
	app.Settle(t)
	o, err := app.Queue().Operation(t.Context(), "", id)
	livetest.Check(t, err)
	return o
}

func TestPersonalFieldsAreEncryptedInEveryTable(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var c greeter
	app := daybooktest.Start(t, daybook.Config{MaxConns: 6}, c.register)
	enqueueAndWait(t, app, annJoins, "join")
	enqueueAndWait(t, app, annJoins, "join")
	if reply, err := app.Send(t.Context(), "ann", annJoins, bus.WithKey("join")); err != nil || !reply.Repeated {
		t.Errorf("retry: got %+v, %v, want a repeated reply", reply, err)
	}
	_, err := app.Enqueue(t.Context(), "ann", joinClub{"ann", "other"}, bus.WithKey("join"))
	apptest.WantError(t, err, "another request")
	c.wantGreeted(t, annJoins.Email, "first", "second", "reactor", "after")
	if o := enqueueAndWait(t, app, greetMember(annJoins), "greet"); !strings.Contains(string(o.Result), annJoins.Email) {
		t.Errorf("got operation %+v, want the address in its result", o)
	}
	for _, table := range livetest.QueryColumn[string](t, app.Pool, `SELECT tablename::text FROM pg_tables WHERE schemaname = 'daybook'`) {
		if livetest.QueryValue[bool](t, app.Pool, fmt.Sprintf(`SELECT EXISTS (SELECT FROM daybook.%q r WHERE r::text ~ '%s|%[2]x')`, table, annJoins.Email)) {
			t.Errorf("%s has the address in plain text", table)
		}
	}
}

func TestSagaContinuesAfterItsSubjectIsForgotten(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var c greeter
	destroyed := make(chan struct{})
	app := daybooktest.Start(t, daybook.Config{Middleware: []bus.Middleware{func(next bus.Handler) bus.Handler {
		return func(ctx context.Context, command *bus.Command) (bus.Reply, error) {
			if command.Target == "first" {
				c.greeted.Store("waiting", command.Payload.(greetMember).Email)
				select {
				case <-destroyed:
				case <-ctx.Done():
				}
			}
			return next(ctx, command)
		}
	}}}, c.register)
	_, err := app.Send(t.Context(), "ann", annJoins, bus.WithKey("join"))
	livetest.Check(t, err)
	c.wantGreeted(t, annJoins.Email, "waiting")
	_, err = keyring.Destroy(t.Context(), app.Pool, "", "ann")
	livetest.Check(t, err)
	close(destroyed)
	c.wantGreeted(t, privacy.ErasedFor("ann"), "second")
	app.Settle(t)

	if reply, err := app.Send(t.Context(), "ann", annJoins, bus.WithKey("join")); err != nil || !reply.Repeated {
		t.Errorf("retry: got %+v, %v, want a repeated reply", reply, err)
	}
	_, err = app.Send(t.Context(), "ann", annJoins)
	apptest.WantError(t, err, privacy.ErrForgotten.Error())
	_, err = app.Enqueue(t.Context(), "ann", annJoins)
	apptest.WantError(t, err, privacy.ErrForgotten.Error())
}

func TestQueuedWriteForAForgottenSubjectIsRefused(t *testing.T) {
	t.Parallel()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		daybook.Command(app, "pay", daybook.Aggregate(app, memberType), func(_ apptest.Pay, m clubMember) ([]any, error) { return annJoins.decide(m) })
	})
	_, err := keyring.Destroy(t.Context(), app.Pool, "", "ann")
	livetest.Check(t, err)
	if o := enqueueAndWait(t, app, apptest.Pay{}, "pay"); o.Code != commands.CodeForgotten {
		t.Errorf("got operation %+v, want CodeForgotten", o)
	}
}

func TestWorkersWaitForUnavailableKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var c greeter
	var log livetest.LogBuffer
	path := t.TempDir() + "/keyset.json"
	livetest.Check(t, privacy.AddLocalKey(path))
	pool, cfg := pgtest.New(t), daybook.Config{Privacy: privacy.Config{KMS: privacy.LocalKeyset(path)}, Logger: log.Logger()}
	cfg.Projections.Attempts, cfg.Sagas.Attempts, cfg.Commands.Attempts = 1, 1, 1
	api, workers := daybook.New(pool, cfg), daybook.New(pool, cfg)
	for _, app := range []*daybook.App{api, workers} {
		t.Cleanup(app.Close)
		c.register(app)
	}
	livetest.Check(t, api.Migrate(t.Context()))
	_, err := api.Send(t.Context(), "ann", annJoins)
	livetest.Check(t, err)
	_, err = api.Enqueue(t.Context(), "queued", greetMember(annJoins))
	livetest.Check(t, err)
	api.Close()

	livetest.Exec(t, pool, `ALTER TABLE daybook.subject_keys RENAME wrapped TO away`)
	apptest.Start(t, workers)
	for _, worker := range []string{"contacts", "welcome", "react", "remind", "member.greet"} {
		livetest.Eventually(t, worker+" waits", func() bool {
			for line := range strings.Lines(log.String()) {
				if strings.Contains(line, worker) && strings.Contains(line, privacy.ErrUnavailable.Error()) {
					return true
				}
			}
			return false
		}, log.String)
	}
	livetest.Exec(t, pool, `ALTER TABLE daybook.subject_keys RENAME away TO wrapped`)
	c.wantGreeted(t, annJoins.Email, "queued", "second", "reactor", "after")
	livetest.Check(t, apptest.WaitIdle(t, workers))
	if row, err := contactsView.Get(t.Context(), pool, "ann"); row.Email != annJoins.Email || livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.letters`) > 0 {
		t.Errorf("row %+v, %v\n%s", row, err, log.String())
	}
}

func TestAppRefusesPersonalFieldsThatItCannotProtect(t *testing.T) {
	t.Setenv(privacy.KeysetEnv, "")
	pool := pgtest.New(t)
	_, err := apptest.New(t, pool, new(greeter).registerCommands).Open(t.Context())
	apptest.WantError(t, err, "Config.Privacy", privacy.KeysetEnv)

	type public struct {
		Email string `privacy:"public"`
	}
	err = apptest.New(t, pool, func(app *daybook.App) {
		new(greeter).registerCommands(app)
		daybook.Handle(app, "untagged", func(context.Context, string, clubMember) (r bus.Reply, _ error) { return r, nil })
		daybook.Handle(app, "declared", func(context.Context, string, public) (r bus.Reply, _ error) { return r, nil })
		app.Sagas(greetingSaga(func(memberJoined) (s clubMember) { return s }, func(clubMember) (g greetMember) { return g }))
	}).Migrate(t.Context())
	apptest.WantError(t, err, `command "untagged": field e2e_test.clubMember.Email`, `saga "welcome": field`)
	if strings.Contains(fmt.Sprint(err), "declared") {
		t.Errorf("the error mentions a command whose field is tagged public: %v", err)
	}
}

// fatalRecorder records a call of Fatalf instead of stopping the test.
type fatalRecorder struct {
	testing.TB
	err error
}

func (r *fatalRecorder) Fatalf(format string, args ...any) { r.err = fmt.Errorf(format, args...) }

func TestUntaggedCopyOfPersonalValueIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type letter struct{ Text string }
	leaky := greetingSaga(func(e memberJoined) letter { return letter{"Dear " + e.Email} }, func(letter) (g greetMember) { return g })
	const want = "letter.Text has the personal value of e2e_test.memberJoined.Email"
	scenario := &fatalRecorder{TB: t}
	sagatest.For(scenario, leaky).When(memberJoined(annJoins)).ThenSends(greetMember{})
	apptest.WantError(t, scenario.err, want)

	var log livetest.LogBuffer
	enqueueAndWait(t, daybooktest.Start(t, daybook.Config{Logger: log.Logger()}, func(app *daybook.App) {
		new(greeter).registerCommands(app)
		app.Sagas(leaky)
	}), annJoins, "join")
	if strings.Count(log.String(), want) != 1 || strings.Contains(log.String(), annJoins.Email) {
		t.Errorf("got log:\n%s\nwant one warning, without the address", log.String())
	}
}

func TestTestKitsNeedNoEncryptionKeys(t *testing.T) {
	joined := memberJoined(annJoins)
	aggregatetest.For(t, memberType).When(annJoins.decide).Then(joined)
	sagatest.For(t, welcomeSaga).When(joined).ThenSends(greetMember(joined))
	if rows := projectiontest.Fold(t, contactsView, projectiontest.In("member-ann", joined)); rows["ann"].Email != joined.Email {
		t.Errorf("got rows %v, want Ann's address", rows)
	}
}

func TestEncryptedSagaSurvivesCrashes(t *testing.T) {
	testscale.Long(t)
	sagatest.CrashEverywhere(t, welcomeSaga, sagatest.Crashes{
		Handlers: func(w sagatest.World, b *bus.Bus) {
			greetings := aggregate.Define("greeting", func(n int, _ any) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[greetMember]("greeted")))
			bus.HandleAddressed(b, bus.TypeOf[greetMember]("member.greet"), aggregate.NewRepository(w.Store, greetings),
				func(g greetMember, _ int) ([]any, error) { return []any{g}, nil })
		},
		Start: func(ctx context.Context, w sagatest.World) error {
			_, err := aggregate.NewRepository(w.Store, memberType).Handle(ctx, "ann", annJoins.decide)
			return err
		},
	})
}

func TestSagaStateIsNotRewrittenWithoutItsTags(t *testing.T) {
	type untagged struct{ Member, Email string }
	parts, err := flow.PartsOf(greetingSaga(func(e memberJoined) untagged { return untagged(e) }, func(s untagged) greetMember { return greetMember(s) }))
	livetest.Check(t, err)
	state, err := joinEvents.Encode(memberJoined(annJoins))
	livetest.Check(t, err)
	_, _, err = stored.DecodeState(parts.State, state.ContentType, state.Data)
	apptest.WantError(t, err, "would store unencrypted")
}
