package sagamanager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga"
)

// Eight managers run one saga without deadlocks or duplicate effects.
func TestEightManagers(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1))
	n := testscale.N(500)
	var managers []*Manager
	for range 8 {
		cfg := fastConfig()
		cfg.BatchSize = 20
		m := w.manager(cfg, script(1))
		managers = append(managers, m)
		w.start(m)
	}
	e := &fakeDispatcher{w, map[string]bool{}, map[string][]string{"one": {"timer b 1ms", "timer c 1ms", "send two"}, "two": {"timer d 1ms", "script complete"}}}
	var keys []string
	for i := range n {
		keys = append(keys, fmt.Sprint("k", i))
		w.open(keys[i], "send one", "timer a 1ms", "timer a2 2ms")
		if i%5 == 0 {
			w.poke(keys[i], "timer p 1ms")
		}
	}
	plan := w.plan(flow.ActionRetry, "nothing", "", keys...)
	livetest.Eventually(t, "all instances have ended", func() bool {
		e.dispatch()
		return w.queryInt("SELECT count(*) FROM daybook.sagas WHERE ended_at IS NOT NULL") == n
	})
	w.awaitPlan(plan)
	if got := w.queryInt("SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()"); got != 0 {
		t.Errorf("got %d deadlocks, want 0", got)
	}
	for _, key := range keys {
		seen := strings.Split(w.inputs(key, 1), "; ")
		unique := slices.Clone(seen)
		slices.Sort(unique)
		unique = slices.Compact(unique)
		if len(unique) != len(seen) {
			t.Fatalf("%s received an input twice: %v", key, seen)
		}
		for _, want := range []string{"opened", "timer a", "timer a2", "answered one", "answered two", "timer do complete"} {
			if !slices.Contains(seen, want) && !strings.HasPrefix(want, "timer a") { // the end may cancel these timers
				t.Fatalf("%s did not receive %q: %v", key, want, seen)
			}
		}
	}
	if twice := w.queryInt("SELECT count(*) FROM (SELECT id FROM sent GROUP BY id HAVING count(*) > 1) x"); twice != 0 {
		t.Errorf("%d commands were sent twice", twice)
	}
	events := 0
	for _, m := range managers {
		if m.sagas[0].Events.Status().State == "running" {
			events++
		}
	}
	if events != 1 {
		t.Errorf("%d managers handle the events, want 1", events)
	}
}

type (
	began    struct{}
	walkStep struct{ Name, Direction string }
	walked   struct{ Key string }
)

var walkEvents = eventstore.NewCatalog(eventstore.TypeOf[began]("walk.began"))

// walk returns a process of five steps. The test refuses the fifth, so the first four are undone.
func walk() saga.Definition {
	p := saga.Process[walked]{
		Name: "walk", Version: 1, Events: walkEvents, Start: saga.StartOn(func(e saga.Event[began]) walked { return walked{e.Stream.ID} }),
		UndoRetry: saga.Retry{Base: time.Millisecond, Cap: 2 * time.Millisecond},
	}
	for n := 1; n <= 4; n++ {
		name := fmt.Sprint("step-", n)
		p.Steps = append(p.Steps, saga.Step[walked]{
			Name: name,
			Do:   saga.Send(func(s walked) (string, walkStep) { return s.Key, walkStep{name, "do"} }),
			Undo: saga.Send(func(s walked) (string, walkStep) { return s.Key, walkStep{name, "undo"} }),
		})
	}
	p.Steps = append(p.Steps, saga.Step[walked]{
		Name: "step-5", NothingToUndo: "it is the last", Do: saga.Send(func(s walked) (string, walkStep) { return s.Key, walkStep{"step-5", "do"} }),
	})
	return saga.Define(p)
}

// After a crash during compensation, the next manager undoes the remaining steps in order.
func TestCompensationResumesAfterCrash(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, walk())
	d, err := walkEvents.Encode(began{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("walk", "w"), eventstore.NoStream, d)); err != nil {
		t.Fatal(err)
	}
	// Each manager crashes while it handles a reply. If the reply was not committed, the next manager handles it again.
	done := map[string]bool{}
	var order []string
	reply := func() {
		rows, err := w.pool.Query(t.Context(), "SELECT id || ' ' || encode(data, 'escape') FROM sent ORDER BY n")
		if err != nil {
			t.Fatal(err)
		}
		defer rows.Close()
		for rows.Next() {
			var text string
			if err := rows.Scan(&text); err != nil {
				t.Fatal(err)
			}
			id, what, _ := strings.Cut(text, " ")
			if done[id] {
				continue
			}
			done[id] = true
			order = append(order, what)
			state := flow.ReplyDone
			if strings.Contains(what, "step-5") {
				state = flow.ReplyRefused
			}
			w.sender.reply(uuid.MustParse(id), state)
		}
	}
	over := func() bool {
		reply()
		return w.queryInt("SELECT count(*) FROM daybook.sagas WHERE ended_at IS NOT NULL") == 1
	}
	for visit := 0; visit < 12 && !over(); visit++ {
		died, stop := w.startAndCrash([]string{"reacted", "committed"}[visit%2], 1+visit%3, walk())
		livetest.Eventually(t, "the manager dies", func() bool {
			select {
			case <-died:
				return true
			default:
				return over()
			}
		})
		stop()
	}
	w.start(w.manager(fastConfig(), walk()))
	livetest.Eventually(t, "the instance has ended", over)
	var want []string
	for n := 1; n <= 5; n++ {
		want = append(want, fmt.Sprintf(`{"Name":"step-%d","Direction":"do"}`, n))
	}
	for n := 4; n >= 1; n-- {
		want = append(want, fmt.Sprintf(`{"Name":"step-%d","Direction":"undo"}`, n))
	}
	if !slices.Equal(order, want) {
		t.Errorf("sent:\n%s\nwant\n%s", strings.Join(order, "\n"), strings.Join(want, "\n"))
	}
	if got := w.queryText("SELECT state FROM daybook.sagas"); got != "compensated" {
		t.Errorf("got state %s, want compensated", got)
	}
}

// An idle standby polls on the two reserved connections, however many sagas it has.
func TestStandbyUsesNoWorkConnection(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var definitions []testDefinition
	for _, d := range greeters(1, undeclared) {
		definitions = append(definitions, d)
	}
	w := newScriptFixture(t, definitions...)
	w.exec("UPDATE daybook.segments SET owner = 'other', expires_at = now() + interval '1 hour'")
	pool, err := service.Open(w.pool, w.pool.Config(), service.MinConns+1) // the smallest with a separate work pool
	w.must(err)
	defer pool.Close()
	m := w.manager(Config{Poll: fastConfig().Poll, Lease: 2 * time.Second}, definitions...)
	defer livetest.Start(t, func(ctx context.Context) error { return m.Run(service.WithPool(ctx, pool)) })()
	livetest.Eventually(t, "the manager has polled", func() bool { return m.Health(t.Context()).Ready && pool.Background.Stat().AcquireCount() > 60 })
	mustEqual(t, pool.Work.Stat().NewConnsCount(), 0)

	// One connection for handlers is enough to take over.
	w.exec("UPDATE daybook.segments SET expires_at = '-infinity'")
	w.open("x")
	w.awaitIdle(m)
	mustEqual(t, len(w.sent()), len(definitions))
}
