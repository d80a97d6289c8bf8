package main

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// failFirst returns a function that fails n times.
func failFirst(n int64) func() error {
	var calls atomic.Int64
	return func() error {
		if calls.Add(1) <= n {
			return errors.New("the provider is down")
		}
		return nil
	}
}

func TestAttemptsAndFinishedCommandsAreShown(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		place   struct{}
		placed  struct{}
		mail    struct{}
		receipt struct{}
		confirm struct{}
		survey  struct{}
		state   struct{ ID string }
	)
	pool := pgtest.New(t)
	cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler), Sagas: saga.Config{Poll: 20 * time.Millisecond}}
	inner.Of(&cfg).Commands.CleanEvery = time.Hour // only the outbox has the target of a sent mail
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	events := eventstore.NewCatalog(eventstore.TypeOf[placed]("order.placed"))
	orders := daybook.Aggregate(app, aggregate.Define("order", func(n int, _ placed) int { return n + 1 }, events))
	daybook.Command(app, "order.place", orders, func(place, int) ([]placed, error) { return []placed{{}}, nil })
	send := failFirst(1)
	finish := failFirst(1)
	ask := failFirst(1)
	daybook.Handle(app, "mail.survey", func(context.Context, string, survey) (bus.Reply, error) { return bus.Reply{}, ask() }, bus.WithoutKey(), bus.CallsOut())
	daybook.Handle(app, "mail.send", func(context.Context, string, mail) (bus.Reply, error) { return bus.Reply{}, send() }, bus.WithoutKey(), bus.CallsOut())
	daybook.Handle(app, "mail.confirm", func(context.Context, string, confirm) (bus.Reply, error) { return bus.Reply{}, finish() }, bus.WithoutKey(), bus.CallsOut())
	daybook.Handle(app, "mail.receipt", func(context.Context, string, receipt) (bus.Reply, error) { return bus.Reply{}, nil }, bus.WithoutKey(), bus.CallsOut())
	call := func(failures int64) saga.Command[state] {
		try := failFirst(failures)
		return saga.Call(func(context.Context, state, saga.Invocation) (int, error) { return 0, try() }, nil)
	}
	start := saga.StartOn(func(e saga.Event[placed]) state { return state{e.Stream.ID} })
	retry := saga.Retry{Attempts: 4, Base: time.Millisecond, Cap: time.Millisecond}
	app.Sagas(
		saga.Define(saga.Process[state]{Name: "checkout", Version: 1, Events: events, Start: start,
			Steps: []saga.Step[state]{
				{Name: "charge", Do: call(3), Retry: retry, Pivot: true},
				{Name: "pack", Do: call(1)},
				{Name: "ship", Do: call(5), Retry: retry},
			},
			Completed: saga.Send(func(s state) (string, confirm) { return s.ID, confirm{} }),
		}),
		saga.Define(saga.Process[state]{Name: "gift", Version: 1, Events: events, Start: start, UndoRetry: retry,
			Steps: []saga.Step[state]{{Name: "wrap", Do: call(4), Retry: retry, Undo: call(2)}},
		}),
		saga.Define(saga.Flow[state]{Name: "survey", Version: 1, Events: events, Start: start, Reactions: []saga.Reaction[state]{
			saga.React(func(s state, _ saga.Event[placed], fx *saga.Effects) state {
				fx.Send("ask", "bob", survey{}) // its reply arrives after the end
				fx.Complete()
				return s
			}),
		}}),
		saga.NewReactor("receipts", events, saga.When(func(e saga.Event[placed]) (string, receipt) { return e.Stream.ID, receipt{} })))
	livetest.Check(t, app.Migrate(t.Context()))
	stop := livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	want := func(line string, code int, parts ...string) string {
		t.Helper()
		return wantRun(t, line+" --database "+pgtest.URL(pool), code, parts...)
	}
	for target, command := range map[string]any{"812": place{}, "ann": mail{}} {
		_, err := app.Enqueue(t.Context(), target, command)
		livetest.Check(t, err)
	}
	livetest.Until(t, pool, "ship is stuck", `SELECT count(*) = 1 FROM daybook.sagas WHERE stuck <> ''`)
	want("saga why checkout 812", exitStuck, "charge: 4 attempts, 3 failed", "ship: 4 failed attempts")
	want("saga retry checkout 812 --reason repaired --no-wait", 0)
	livetest.Until(t, pool, "the sagas end", `SELECT count(ended_at) = 3 FROM daybook.sagas`)
	livetest.Check(t, app.WaitIdle(t.Context()))
	stop()

	if out := want("command list", 0, "--state finished"); out != "no commands\n" {
		t.Errorf("the standard output of an empty list is %q", out)
	}
	for _, filter := range []string{"--target ann", "--type mail.send"} {
		if out := want("command list "+filter, 0, "mail.send ann done 1", "counts the failed attempts", "!order.place"); out != "no commands\n" {
			t.Errorf("%s: a script that waits for an empty list reads %q", filter, out)
		}
	}
	if out := want("command list --target ann --state finished", 0, "TARGET STATE ATTEMPTS AGE", "counts the failed attempts"); strings.Count(out, "\n") != 2 {
		t.Errorf("want only the header and one row on standard output:\n%s", out)
	}
	if out := want("saga history checkout 812", 0, "charge: 4 attempts"); strings.Contains(out, "charge: 4 attempts") {
		t.Errorf("want only the table on standard output:\n%s", out)
	}
	want("command list --target ann --state finished", 0, "mail.send ann done 1", "!no commands", "!order.place")
	want("command list --state done", 0, "order.place order-812 done", "mail.receipt 812 done", "!provider is down")
	want("command cancel --state finished --yes --reason test", 1, "have ended")
	read := func(flags string) (page commandadmin.Page) {
		livetest.Check(t, json.Unmarshal([]byte(want("command list --state finished -o json "+flags, 0)), &page))
		return page
	}
	all := read("").Commands
	if rest := read("--after " + read("--limit 2").Next).Commands; len(rest) != len(all)-2 || rest[0].ID != all[2].ID {
		t.Errorf("the second page is %v, want the rest of %v", rest, all)
	}

	livetest.Exec(t, pool, `DELETE FROM daybook.outbox`)
	want("command list --type mail.send", 0, "mail.send - done", "target is not kept")
	want("command list --target ann", 0, "no commands", "!have finished:", "target is not kept")

	// A manager of an older release records no failures, which leaves the operations.
	livetest.Exec(t, pool, `CREATE TABLE kept AS TABLE daybook.sagas;
UPDATE daybook.sagas SET progress = convert_to((convert_from(progress, 'UTF8')::jsonb #- '{extra,failures:charge}')::text, 'UTF8')`)
	want("saga why checkout 812", 0, "charge: 4 attempts, 3 failed")

	livetest.Exec(t, pool, `UPDATE daybook.sagas s SET progress = k.progress FROM kept k WHERE k.saga = s.saga; DELETE FROM daybook.operations`)
	want("saga why checkout 812", 0, "charge: 4 attempts, 3 failed", "pack: 2 attempts, 1 failed", "ship: 6 attempts, 5 failed", "completed: 2 attempts")
	want("saga history survey 812", 0, "ask: 2 attempts, 1 failed")
	want("saga why gift 812", 0, "wrap: 4 failed attempts; undo: 3 attempts, 2 failed")
	want("command list --target 812", 0, "mail.receipt 812 done")
}

func TestNamesAreFoundWithoutTheirTenant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx := t.Context()
	p1 := pgtest.New(t)
	letters := newDeadLetterFixture(t)
	shards := daybook.NewShards(map[string]*pgxpool.Pool{"s1": p1, "s2": letters.pool}, daybook.Config{Logger: slog.New(slog.DiscardHandler)}, apptest.RegisterShop)
	t.Cleanup(shards.Close)
	livetest.Check(t, shards.Migrate(ctx))
	place := func(tenant, order string) string {
		id, err := shards.Enqueue(daybook.WithTenant(ctx, tenant), order, apptest.Place{Cents: 5})
		livetest.Check(t, err)
		return id.String()
	}
	for tenant, shard := range map[string]string{"acme": "s1", "bolt": "s2", "colt": "s2"} {
		livetest.Check(t, shards.Add(ctx, tenant, shard))
		place(tenant, "1")
	}
	want := func(line string, code int, parts ...string) {
		t.Helper()
		wantRun(t, line+" --shard-url s1="+pgtest.URL(p1)+" --shard-url s2="+pgtest.URL(letters.pool), code, parts...)
	}
	command := place("bolt", "812")
	want("command show "+command, 0, "tenant bolt")
	want("command cancel --dry-run --tenant bolt "+command, 0, "order-812")
	want("command cancel --tenant colt "+command, exitRefused, `does not belong to tenant "colt"`)
	stop := livetest.Start(t, func(ctx context.Context) error { return shards.Run(ctx) })
	livetest.Until(t, p1, "the saga ends", `SELECT count(ended_at) = 1 FROM daybook.sagas`)
	livetest.Until(t, letters.pool, "the sagas end", `SELECT count(ended_at) = 3 FROM daybook.sagas`)
	stop()

	for _, read := range []string{"saga why checkout ", "saga history checkout ", "stream show order-"} {
		want(read+"812", 0, "bolt/812")
		want(read+"1 --tenant colt", 0, "colt/1")
		want(read+"1", exitRefused, "tenants acme, bolt, colt: choose one with --tenant")
	}
	want("command show "+command, 0, "target order-812 state done")
	want("saga why checkout colt/1", 0, "--shard s2 saga history checkout colt/1")
	want("saga why checkout colt/1 --tenant colt", 0)
	want("saga why checkout 1 --shard s2", exitRefused, "tenants bolt, colt")
	want("saga why checkout 812 --tenant colt", exitRefused, "no instance")
	want("saga why checkout 9", exitRefused, "no shard has")
	letters.exec(`UPDATE daybook.sagas SET state = 'running', ended_at = NULL`)
	want("saga pause checkout 812 --reason test", exitRefused, "add --tenant bolt")
	want("saga pause checkout 812 --tenant bolt --dry-run", 0, "bolt/812")
	want("stream delete order-812 --reason test --yes", exitRefused, "add --tenant bolt")

	letters.park(1, "order-bolt/812", "", "broken")
	letters.exec(`UPDATE daybook.letters SET tenant = 'bolt'`)
	letter := livetest.QueryValue[string](t, letters.pool, `SELECT letter::text FROM daybook.letters`)
	want("deadletter show "+letter, 0, "broken")
	want("deadletter discard --reason test --tenant colt "+letter, exitRefused, "does not belong")
	want("deadletter list --consumer orders --sequence order-812 --tenant bolt", 0, letter)
	want("deadletter discard --consumer orders --sequence order-812 --tenant bolt --reason test", 0, "discarded 1")
}
