package projection

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/watch"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

const (
	ageEvents  = "SET LOCAL session_replication_role = replica; UPDATE daybook.events SET recorded_at = recorded_at - interval '1 hour';"
	ageCommits = "UPDATE daybook.segments SET committed_at = committed_at - interval '1 hour';"
)

func TestWatchReportsAViewWithoutProgress(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, cause := range []string{"no worker", "failing worker"} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			v := tallyView(1)
			w := newFixture(t, v)
			livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
			worker := openFixture(t, livetest.RuntimeRole(t, w.pool, "", tallyGrants(v)...))
			role := queryValue[string](worker, "SELECT quote_ident(current_user)")
			repair := func() { w.start(worker.runner(Config{}, v)) }
			if cause == "failing worker" {
				w.exec("REVOKE INSERT, UPDATE ON readmodels.tally_v1 FROM " + role)
				repair()
				repair = func() { w.exec("GRANT INSERT, UPDATE ON readmodels.tally_v1 TO " + role) }
			}
			cfg := w.pool.Config()
			cfg.ConnConfig.RuntimeParams["default_transaction_read_only"] = "on"
			a := startWatch(t, livetest.Connect(t, cfg), v, "a")
			a.want(tallyRow{1})
			w.append("a", added{1})
			w.exec(ageEvents + ageCommits)
			if e := mustBe[*StaleError](t, a.wantError(nil)); e.Behind != 1 || cause == "no worker" && !e.Idle {
				t.Errorf("got %+v, want one waiting event", e)
			}
			w.append("a", added{1})
			repair()
			for row, err, ok := a.next(); row.Sum != 3; row, err, ok = a.next() {
				if !ok || err != nil {
					t.Fatalf("got %v, want the current row", err)
				}
			}
		})
	}
}

func TestOnlyALastingStallIsStale(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v := tallyView(1)
	w := newFixture(t, v)
	s := &watchSource{view: v, pool: w.pool, version: 1}
	check := func(situation string, later time.Duration, want bool) (last error) {
		t.Helper()
		for range 2 {
			problems, err := s.Problems(t.Context(), []watch.Key{"a"})
			livetest.Check(t, err)
			last, s.stalledSince = problems["a"], s.stalledSince.Add(-later)
		}
		if errors.As(last, new(*StaleError)) != want {
			t.Fatalf("%s: got %v, want a StaleError: %t", situation, last, want)
		}
		return last
	}
	livetest.Check(t, w.runner(Config{}, v).catchUp(t.Context(), w.append("a", added{1})))
	w.exec(ageEvents + ageCommits)
	check("an idle log", time.Hour, false)
	w.append("a", added{1}, added{1}, added{1})
	check("a deployment", stallConfirm, false)
	w.exec(ageEvents + "UPDATE daybook.segments SET committed_at = now()")
	check("a backlog with a recent commit", time.Hour, false)
	w.exec(ageCommits)
	check("the commit of a long transaction", 0, false)
	first := check("a stall", stallConfirm, true)
	w.append("a", added{1})
	if again := check("a stall with more events", 0, true); again.Error() != first.Error() {
		t.Errorf("got %q after %q, want one report", again, first)
	}
	w.exec("UPDATE daybook.segments SET floor = floor + 1")
	check("progress on a delayed standby", 0, false)

	s.pool = livetest.RuntimeRole(t, w.pool, "")
	role := queryValue[string](&fixture{t: t, pool: s.pool}, "SELECT quote_ident(current_user)")
	w.exec("REVOKE SELECT ON daybook.events, daybook.outbox FROM " + role + "; GRANT SELECT (position) ON daybook.events TO " + role)
	check("a role that reads only positions", stallLimit, true)
	w.exec("UPDATE daybook.segments SET floor = (SELECT max(position) FROM daybook.events)")
	check("an idle log for that role", time.Hour, false)
	w.exec("REVOKE SELECT ON daybook.events FROM " + role)
	check("a role that may not read the log", time.Hour, false)

	v.Name, v.Inline = "inline", true
	w = newFixture(t, v)
	s = &watchSource{view: v, pool: w.pool, version: 1}
	hooked := &fixture{t, w.pool, livetest.Store(t, w.pool, pgstore.Config{Inline: ForStore(v)})}
	hooked.append("a", added{1})
	check("a current inline view", time.Hour, false)
	w.exec("SELECT daybook.track_inline(); UPDATE daybook.projection_versions SET tracked = true") // as during a deployment
	w.append("a", added{1})
	check("a new queued event", 0, false)
	check("an old queued event", stallLimit, true)
	hooked.append("a", added{1})
	check("a drained queue", time.Hour, false)
}

func TestWatchReportsARetiredVersion(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	v1, v2 := counts("read"), moreColumns(2)
	w := newFixture(t, v1)
	token := w.append("a", added{1})
	livetest.Check(t, w.runner(Config{}, v1).catchUp(t.Context(), token))
	old := startWatch(t, w.pool, v1, "a")
	old.want(count{1, 1, 1})
	w.install(v2)
	stop := w.start(w.runner(Config{}, v2))
	w.wait(token, v2)
	began := time.Now()
	w.exec("UPDATE daybook.projection_versions SET seen_until = '-infinity' WHERE version = 1")
	w.wait(w.append("a", added{1}), v2)

	_, get := v1.Get(t.Context(), w.pool, "a")
	for _, err := range []error{get, old.wantError(eventstore.ErrBusy), startWatch(t, livetest.Connect(t, w.pool.Config()), v1, "a").wantError(nil)} {
		text := mustBe[*RebuildingError](t, err).Error()
		if !strings.Contains(text, "version 1 is retired") || !strings.Contains(text, "deploy version 2") || strings.Contains(text, "try again") {
			t.Errorf("got %q, want the retirement and its remedy", text)
		}
	}
	if took := time.Since(began); took >= 30*time.Second { // the grace period of a temporary failure
		t.Errorf("the watchers learned it after %v, want no grace period", took)
	}
	stop()
	w.start(w.runner(Config{}, v1))
	for row, err, ok := old.next(); row.Sum != 2; row, err, ok = old.next() {
		if !ok {
			t.Fatalf("got %v, want the row after the rollback", err)
		}
	}
}
