package sagamanager

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// fakeDispatcher executes each sent command once, and appends an answer with the saga's next operations.
type fakeDispatcher struct {
	w        *scriptFixture
	executed map[string]bool
	next     map[string][]string // the operations to answer with, by step
}

func (e *fakeDispatcher) dispatch() {
	rows, err := e.w.pool.Query(context.Background(), "SELECT id, min(step) FROM sent GROUP BY id ORDER BY min(n)")
	if err != nil {
		e.w.t.Fatal(err)
	}
	var id, step string
	var todo [][2]string
	if _, err := pgx.ForEachRow(rows, []any{&id, &step}, func() error {
		if !e.executed[id] {
			todo = append(todo, [2]string{id, step})
		}
		return nil
	}); err != nil {
		e.w.t.Fatal(err)
	}
	for _, c := range todo {
		e.executed[c[0]] = true
		command := uuid.MustParse(c[0])
		e.w.sender.reply(command, flow.ReplyDone)
		if ops, ok := e.next[c[1]]; ok {
			e.w.answer(command, ops...)
		}
	}
}

// namedPool returns a pool whose connections terminate can find by name.
func (w *scriptFixture) namedPool(name string) *pgxpool.Pool {
	w.t.Helper()
	cfg, err := pgxpool.ParseConfig(pgtest.URL(w.pool))
	if err != nil {
		w.t.Fatal(err)
	}
	cfg.ConnConfig.RuntimeParams["application_name"] = name
	return livetest.Connect(w.t, cfg)
}

func (w *scriptFixture) terminate(name string) {
	_, err := w.pool.Exec(context.Background(), `SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity
 WHERE datname = current_database() AND application_name = $1`, name)
	if err != nil {
		w.t.Error(err)
	}
}

// startAndCrash runs a manager until it reaches a crash point for the given time. It then terminates the manager's
// connections and stops it.
func (w *scriptFixture) startAndCrash(point string, visit int, definitions ...testDefinition) (died <-chan struct{}, stop func()) {
	w.t.Helper()
	name := fmt.Sprintf("victim %s %d", point, visit)
	pool := w.namedPool(name)
	ctx, cancel := context.WithCancel(context.Background())
	reached := make(chan struct{})
	var mu sync.Mutex
	cfg := fastConfig()
	cfg.Probe = func(at string) {
		mu.Lock()
		defer mu.Unlock()
		if at != point {
			return
		}
		if visit--; visit == 0 {
			w.terminate(name)
			cancel()
			close(reached)
		}
	}
	m, err := newTestManager(pool, w.store.Log(), w.sender, cfg, definitions...)
	if err != nil {
		w.t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- m.Run(ctx) }()
	return reached, func() {
		cancel()
		select {
		case err := <-done:
			if err != nil {
				w.t.Errorf("at %s: %v", point, err)
			}
		case <-time.After(livetest.Timeout):
			w.t.Errorf("at %s: Run did not return", point)
		}
	}
}

// After a manager crashes at any point, the next one reaches the same result: instances see the same inputs, and each
// command is sent once.
func TestManagerRecoversFromCrashes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, point := range []string{"taken", "claimed", "handled", "reacted", "fired", "acted", "applied", "committed"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			w := newScriptFixture(t, script(1), testReactor{})
			e := &fakeDispatcher{w, map[string]bool{}, map[string][]string{"one": {"send two"}, "two": {"script send four"}, "four": {"complete"}}}
			const keys = 4
			for n := range keys {
				w.open(fmt.Sprint("k", n), "send one", "timer soon 1ms")
			}
			w.open("acted", "script send never")
			planned := false
			ended := func() bool {
				e.dispatch()
				// Wait for the timer to fire first, because the plan ends the instance, which cancels the timer.
				if !planned && w.queryInt("SELECT count(*) FROM sent WHERE step = 'never'") > 0 {
					planned = true
					w.plan(flow.ActionRetry, "send one", "", "acted", "never begun")
				}
				return w.queryInt("SELECT count(*) FROM daybook.sagas WHERE ended_at IS NOT NULL") == keys+1 &&
					w.queryInt("SELECT count(DISTINCT id) FROM sent WHERE step = 'react'") == keys+1
			}
			for visit := 1; visit <= 3; visit++ {
				died, stop := w.startAndCrash(point, visit, script(1), testReactor{})
				livetest.Eventually(t, "the manager dies at "+point, func() bool {
					select {
					case <-died:
						return true
					default:
						return ended()
					}
				})
				stop()
			}
			w.start(w.manager(fastConfig(), script(1), testReactor{}))
			livetest.Eventually(t, "all instances have ended", ended, func() string {
				return w.queryText("SELECT string_agg(key || ' ' || state || ' ' || stuck || ' ' || encode(data, 'escape'), E'\\n') FROM daybook.sagas")
			})
			for n := range keys {
				key := fmt.Sprint("k", n)
				got := strings.Split(w.inputs(key, 1), "; ")
				want := []string{"opened", "answered one", "answered two", "timer do send four", "answered four"}
				if strings.Count(strings.Join(got, "; "), "timer soon") > 1 {
					t.Errorf("%s received %v, want the timer at most once", key, got)
				}
				// Ignore replies, which leave no trace after the end, and the timer, which the end may cancel.
				got = slices.DeleteFunc(got, func(s string) bool { return strings.HasPrefix(s, "reply") || s == "timer soon" })
				slices.Sort(got)
				slices.Sort(want)
				if !slices.Equal(got, want) {
					t.Errorf("%s received %v\nwant %v", key, got, want)
				}
			}
			effective := w.queryText("SELECT string_agg(step || ' ' || n, ', ' ORDER BY step) FROM (SELECT step, count(DISTINCT id) AS n FROM sent GROUP BY step) x")
			if want := "four 5, never 1, one 5, react 5, two 5"; effective != want {
				t.Errorf("effective commands: %s, want %s", effective, want)
			}
			if n := w.queryInt("SELECT count(*) FROM (SELECT id FROM sent GROUP BY id HAVING count(*) > 1) x"); n != 0 {
				t.Errorf("%d commands were sent twice", n)
			}
			if n := w.queryInt("SELECT count(*) FROM daybook.saga_plans WHERE state = 'done' AND done = 1 AND refused = 1"); n != 1 {
				t.Error("the plan did not finish with one item done and one refused")
			}
		})
	}
}
