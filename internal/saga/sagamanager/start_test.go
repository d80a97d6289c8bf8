package sagamanager

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/saga"
)

type greet struct{}

// greeters returns a definition of each kind. All send one command for each opened event.
func greeters(version int, declare func(saga.Definition) saga.Definition) []saga.Definition {
	type state struct{}
	when := saga.When(func(e saga.Event[opened]) (string, greet) { return e.Stream.ID, greet{} })
	start := saga.StartOn(func(saga.Event[opened]) state { return state{} })
	return []saga.Definition{
		declare(saga.NewReactor("reactor", scriptEvents, when)),
		declare(saga.After("after", time.Microsecond, scriptEvents, when, saga.Unless())),
		declare(saga.Define(saga.Process[state]{
			Name: "process", Version: version, Events: scriptEvents, Start: start,
			Steps: []saga.Step[state]{{Name: "greet", Pivot: true, Do: saga.Send(func(state) (string, greet) { return "", greet{} })}},
		})),
		declare(saga.Define(saga.Flow[state]{
			Name: "flow", Version: version, Events: scriptEvents, Start: start,
			Reactions: []saga.Reaction[state]{saga.React(func(s state, _ saga.Event[opened], fx *saga.Effects) state { fx.Send("greet", "", greet{}); return s })},
		})),
	}
}

func undeclared(d saga.Definition) saga.Definition { return d }

func (w *scriptFixture) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// runGreeters runs definitions until they are idle, and returns the streams of the events that caused commands.
func (w *scriptFixture) runGreeters(source Source, definitions ...saga.Definition) string {
	w.t.Helper()
	m, err := New(w.pool, source, w.sender, Config{Poll: fastConfig().Poll}, definitions...)
	w.must(err)
	defer w.start(m)()
	w.awaitIdle(m)
	return w.queryText(`SELECT coalesce(string_agg(right(e.stream_id, 3), ' ' ORDER BY e.position), '') FROM sent s JOIN daybook.events e ON e.id::text = s.cause`)
}

func TestStartPosition(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const all = "old old old old new new new new"
	for name, c := range map[string]struct {
		first, redeployed func(saga.Definition) saga.Definition
		want              string
	}{
		"from now":                {saga.FromNow, saga.FromNow, "new new new new"},
		"from now, changed later": {saga.FromNow, saga.FromBeginning, "new new new new"},
		"from the beginning":      {saga.FromBeginning, saga.FromNow, all},
		"undeclared":              {undeclared, saga.FromNow, all},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t)
			w.open("old")
			var installers errgroup.Group
			for range 3 {
				installers.Go(func() error { return Install(t.Context(), w.pool, greeters(1, c.first)...) })
			}
			w.must(installers.Wait())
			w.open("new")
			next := greeters(2, c.redeployed)
			w.must(Install(t.Context(), w.pool, next...))
			mustEqual(t, w.runGreeters(w.store.Log(), next...), c.want)
			w.rewind("reactor")
			w.rewind("flow")
			mustEqual(t, w.runGreeters(w.store.Log(), next...), c.want)
		})
	}
}

func TestStartFromNowWithOpenAppends(t *testing.T) {
	t.Parallel()
	w, d := newScriptFixture(t), greeters(1, saga.FromNow)[0]
	below, err := w.appendInTx(t.Context(), "low", opened{})
	w.must(err)
	defer func() { _ = below.Rollback(context.Background()) }()
	w.open("old")
	above, err := w.appendInTx(t.Context(), "new", opened{})
	w.must(err)
	defer func() { _ = above.Rollback(context.Background()) }()

	installed := make(chan error, 1)
	go func() { installed <- install(t.Context(), w.pool, d) }()
	w.awaitValue("Install waits", "1", `SELECT count(*)::text FROM pg_stat_activity
 WHERE datname = current_database() AND pid <> pg_backend_pid() AND state = 'idle in transaction' AND query LIKE '%.writing_since(%'`)
	mustEqual(t, w.queryInt("SELECT count(*) FROM daybook.saga_names"), 0)
	w.must(below.Commit(t.Context()))
	w.must(<-installed)
	w.must(above.Commit(t.Context()))
	mustEqual(t, w.runGreeters(w.store.Log(), d), "new")
}

func TestStartPositionIsRequiredForExistingEvents(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t)
	strict := InstallConfig{RequireStart: true}
	dry := InstallConfig{RequireStart: true, DryRun: true}
	install := func(cfg InstallConfig, definitions ...saga.Definition) error {
		return Schema("").InstallWith(t.Context(), w.pool, cfg, definitions...)
	}
	w.poke("starts nothing")
	w.must(install(strict, greeters(1, undeclared)[3]))
	w.open("old")
	for _, cfg := range []InstallConfig{strict, dry} {
		err := install(cfg, greeters(2, undeclared)...)
		if _, ok := errors.AsType[*saga.DefinitionError](err); !ok || strings.Count(err.Error(), "saga.FromNow(") != 3 || strings.Contains(err.Error(), `"flow"`) {
			t.Fatalf("want a refusal of the three new definitions, got %v", err)
		}
	}
	w.must(install(dry, greeters(2, saga.FromNow)...))
	mustEqual(t, w.queryText("SELECT string_agg(saga || newest, ' ') FROM daybook.saga_names"), "flow1")
	w.must(install(strict, greeters(2, saga.FromBeginning)...))
	mustEqual(t, w.queryInt("SELECT count(*) FROM daybook.saga_names"), 4)
}

func TestStartPositionOverABroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		declare func(saga.Definition) saga.Definition
		startAt outbox.Start
		before  []string
		want    string
	}{
		"from now":                 {saga.FromNow, outbox.AtBeginning, []string{"old"}, "new"},
		"from now on an empty log": {saga.FromNow, outbox.AtHead, nil, "new"},
		"from the beginning":       {saga.FromBeginning, outbox.AtHead, []string{"old"}, "old new"},
		"undeclared":               {undeclared, outbox.AtHead, []string{"old"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, d := newScriptFixture(t), greeters(1, c.declare)[0]
			w.store = livetest.Store(t, w.pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
			for _, key := range c.before {
				w.open(key)
			}
			w.must(install(t.Context(), w.pool, d))
			w.open("new")
			broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
			defer broker.Close()
			relay, err := delivery.NewRelay(w.pool, w.store.Outbox(), broker, delivery.Config{})
			w.must(err)
			defer livetest.Start(t, relay.Run)()
			topic, err := delivery.NewSubscription(w.store.Outbox(), broker, delivery.SubscriptionConfig{Topic: "all", Group: "sagas", StartAt: c.startAt})
			w.must(err)
			mustEqual(t, w.runGreeters(topic, d), c.want)
		})
	}
}

func TestOutboxIsRetainedUntilTheFirstRun(t *testing.T) {
	t.Parallel()
	w, d := newScriptFixture(t), greeters(1, saga.FromNow)[0]
	w.store = livetest.Store(t, w.pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	w.open("old")
	w.must(install(t.Context(), w.pool, d))
	w.open("new")
	// The relay and the topic's only subscriber have passed both events.
	for _, name := range []string{"outbox-relay", "other"} {
		w.must(registry.Register(t.Context(), w.pool, registry.Ref{Name: name, Version: 1}, registry.Spec{Kind: "relay", Segments: 1, Start: w.position(2)}))
	}
	w.exec("INSERT INTO daybook.subscribers (topic, group_name, consumer, version) VALUES ('all', 'other', 'other', 1)")
	cleaned := func() int64 {
		report, err := w.store.Outbox().Clean(t.Context(), time.Hour)
		w.must(err)
		return report.Cleaned.Ordinal()
	}
	mustEqual(t, cleaned(), 0)
	mustEqual(t, w.runGreeters(w.store.Log(), d), "new")
	mustEqual(t, cleaned(), 2)
}
