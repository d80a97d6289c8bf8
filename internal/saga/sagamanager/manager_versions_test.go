package sagamanager

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/runtime"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga/admin"
)

// withoutPokes is a version of the script that does not read poked events.
type withoutPokes struct{ *scripted }

func (m withoutPokes) Parts() (flow.Parts, error) { return flow.Parts{Machine: m}, nil }
func (m withoutPokes) Types() []string {
	return slices.DeleteFunc(m.scripted.Types(), func(name string) bool { return name == "script.poked" })
}

// During a deployment, a process without the newest version owns the events. Once that version is installed, the
// process commits nothing more, not even its current batch. A process with the new version takes over.
func TestOlderVersionStandsBy(t *testing.T) {
	t.Parallel()
	old := withoutPokes{script(1)}
	w := newScriptFixture(t, old)
	reached, installed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	var lines livetest.LogBuffer
	cfg := fastConfig()
	cfg.Logger = lines.Logger()
	cfg.Probe = func(point string) {
		if point == "reacted" && w.inputs("before", 1) != "" {
			once.Do(func() {
				close(reached)
				<-installed
			})
		}
	}
	m := w.manager(cfg, old)
	w.start(m)
	w.open("before", "timer soon 1ms")
	w.awaitInputs("before", 1, "opened; timer soon")
	w.open("while")
	<-reached
	if err := install(t.Context(), w.pool, script(2)); err != nil {
		t.Fatal(err)
	}
	w.poke("while")
	w.open("behind")
	w.poke("behind")
	close(installed)
	livetest.Eventually(t, "the old manager stands by and says why", func() bool {
		p := m.Health(t.Context()).Parts[0]
		return p.Ready && p.State == "standby" && strings.Contains(p.Reason, "version 2 is installed") && strings.Contains(p.Reason, "none above 1")
	})
	if got := lines.String(); !strings.Contains(got, "a newer version of the saga is installed") || !strings.Contains(got, "newest=2 has=1") {
		t.Errorf("got log %s, want a line about the newer version", got)
	}
	if got := w.inputs("while", 1) + w.inputs("behind", 1); got != "" {
		t.Errorf("the old process applied %q, want nothing", got)
	}
	w.start(w.manager(fastConfig(), old, script(2)))
	w.awaitInputs("while", 1, "opened; poked")
	w.awaitInputs("behind", 1, "opened; poked")
	if got := w.column("while", 1, "version") + w.column("behind", 1, "version"); got != "22" {
		t.Errorf("got versions %s, want 2 for both instances", got)
	}
}

// A version also becomes the newest by running without being installed.
func TestRunningVersionBecomesNewest(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old := withoutPokes{script(1)}
	w := newScriptFixture(t, old)
	w.start(w.manager(fastConfig(), old))
	w.open("x")
	w.awaitInputs("x", 1, "opened")
	w.start(w.manager(fastConfig(), script(2)))
	w.awaitValue("the newest version", "2", "SELECT newest::text FROM daybook.saga_names")
	w.open("y")
	w.poke("y")
	w.awaitInputs("y", 1, "opened; poked")
}

// If no process has the newest version, events wait and Health reports it, until an operator withdraws that version.
func TestWithdrawnVersions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old := withoutPokes{script(1)}
	w := newScriptFixture(t, old)
	m := w.manager(fastConfig(), old)
	w.start(m)
	stop := w.start(w.manager(fastConfig(), old, script(2)))
	w.awaitValue("the newest version", "2", "SELECT newest::text FROM daybook.saga_names")
	w.open("newer", "send one")
	w.poke("newer")
	w.awaitInputs("newer", 1, "opened; poked")
	stop()
	w.open("x")
	livetest.Eventually(t, "Health reports the state outdated", func() bool {
		h := m.Health(t.Context())
		return !h.Ready && h.State == "outdated" && strings.Contains(h.Reason, "version 2 is installed") && strings.Contains(h.Reason, "daybook saga withdraw")
	})
	if got := w.inputs("x", 1); got != "" {
		t.Errorf("got inputs %q, want none", got)
	}
	o := admin.Operator{DB: w.pool, Actor: "ann", Reason: "version 2 is rolled back"}
	if err := o.Withdraw(t.Context(), "script", 1); err != nil {
		t.Fatal(err)
	}
	w.awaitInputs("x", 1, "opened")
	livetest.Eventually(t, "the manager is ready", func() bool { return m.Health(t.Context()).Ready })
	if got := w.queryText("SELECT newest || newest_by || ': ' || newest_why FROM daybook.saga_names"); got != "1ann: version 2 is rolled back" {
		t.Errorf("got %q, want version 1 with the actor and reason", got)
	}
	// Inputs for an instance of the withdrawn version are buffered.
	w.answer(commandID("script", "newer", 1, "one", 1))
	w.awaitValue("the stuck reason", "handler_missing", "SELECT stuck FROM daybook.sagas WHERE key = 'newer'")
	for _, c := range []struct {
		saga   string
		newest int
		want   string
	}{{"script", 1, "the newest version of \"script\" is 1"}, {"other", 1, "no saga \"other\" is installed"}, {"script", 0, "is not a version"}, {"No", 1, "is not a saga name"}} {
		var refused *admin.OperatorError
		if err := o.Withdraw(t.Context(), c.saga, c.newest); err == nil || !strings.Contains(err.Error(), c.want) || strings.HasPrefix(c.want, "is ") == errors.As(err, &refused) {
			t.Errorf("want an error with %q, got %v", c.want, err)
		}
	}
	// When the version runs again, it becomes the newest again.
	w.start(w.manager(fastConfig(), old, script(2)))
	w.awaitInputs("newer", 1, "opened; poked; answered one")
	w.awaitValue("the newest version", "2", "SELECT newest || newest_by FROM daybook.saga_names")
}

// If a version is withdrawn while a process still runs it, it becomes the newest again. No event that only this version
// reads is lost, whichever process holds the lease.
func TestRunningVersionOverridesWithdrawal(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old := withoutPokes{script(1)}
	w := newScriptFixture(t, old)
	longLease := fastConfig()
	longLease.Lease = time.Minute
	w.start(w.manager(longLease, old))
	var lines livetest.LogBuffer
	cfg := fastConfig()
	cfg.Logger = lines.Logger()
	w.start(w.manager(cfg, old, script(2)))
	w.awaitValue("the newest version", "2", "SELECT newest::text FROM daybook.saga_names")
	o := admin.Operator{DB: w.pool, Actor: "ann", Reason: "2 seems to be gone"}
	for n := range 5 {
		key := fmt.Sprint("x", n)
		w.open(key)
		w.awaitInputs(key, 1, "opened")
		if err := o.Withdraw(t.Context(), "script", 1); err != nil {
			t.Fatal(err)
		}
		w.poke(key)
		w.awaitInputs(key, 1, "opened; poked")
		w.awaitValue("the newest version", "2", "SELECT newest || newest_by FROM daybook.saga_names")
	}
	if got := lines.String(); !strings.Contains(got, "it is the newest again") || !strings.Contains(got, "withdrawn_to=1 by=ann") || !strings.Contains(got, "2 seems to be gone") {
		t.Errorf("got log %s, want a line about the restored version", got)
	}
}

// After a withdrawal, processes without that version wait up to one lease for a process that still has it.
func TestWithdrawalWaitsOneLease(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1), script(2))
	cfg := fastConfig()
	cfg.Lease = time.Minute
	old, next := w.manager(cfg, script(1)).sagas[0], w.manager(cfg, script(1), script(2)).sagas[0]
	wantOutdated := func(u *runtime.Saga, want string) {
		t.Helper()
		why, err := u.Outdated(t.Context(), w.pool)
		if err != nil || want == "" && why != "" || !strings.Contains(why, want) {
			t.Errorf("want %q, got %q %v", want, why, err)
		}
	}
	o := admin.Operator{DB: w.pool, Actor: "ann", Reason: "2 is rolled back"}
	wantOutdated(old, "version 2 is installed")
	wantOutdated(next, "")
	for range 2 {
		if err := o.Withdraw(t.Context(), "script", 1); err != nil {
			t.Fatal(err)
		}
		wantOutdated(old, "a version above 1 was withdrawn just now")
		w.exec("UPDATE daybook.saga_names SET newest_since = newest_since - interval '1 minute'")
		wantOutdated(old, "")
		wantOutdated(next, "")
		wantOutdated(old, "version 2 is installed")
	}
	if got := w.queryInt("SELECT epoch FROM daybook.segments WHERE consumer = 'saga-script'"); got != 5 {
		t.Errorf("got epoch %d, want 5: one installation, two withdrawals and two returns", got)
	}
}

// If the newest version crashes each time it takes the lease, the other processes report the state outdated until it
// commits.
func TestCrashingNewestVersionIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1), script(2))
	m := w.manager(fastConfig(), script(1))
	w.start(m)
	w.open("x")
	livetest.Eventually(t, "Health reports the state outdated", func() bool {
		w.exec(`UPDATE daybook.segments SET owner = 'dead', epoch = epoch + 1, expires_at = clock_timestamp() + interval '200 ms'
WHERE consumer = 'saga-script' AND expires_at < clock_timestamp()`)
		h := m.Health(t.Context())
		return !h.Ready && h.State == "outdated" && strings.Contains(h.Reason, "none is processing them")
	})
	w.start(w.manager(fastConfig(), script(1), script(2)))
	w.awaitInputs("x", 1, "opened")
	livetest.Eventually(t, "the manager is ready", func() bool { return m.Health(t.Context()).Ready })
}

// withoutAnswers is a version of the script that does not read answers.
type withoutAnswers struct{ *scripted }

func (m withoutAnswers) Parts() (flow.Parts, error) { return flow.Parts{Machine: m}, nil }
func (m withoutAnswers) Types() []string {
	return slices.DeleteFunc(m.scripted.Types(), func(name string) bool { return name == "script.answered" })
}

// After a withdrawal, a process that predates the withdrawn version buffers the inputs of that version's instances,
// including the event types that only that version reads.
func TestAnswersForWithdrawnVersionAreBuffered(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old := withoutAnswers{script(1)}
	w := newScriptFixture(t, old)
	w.start(w.manager(fastConfig(), old))
	w.open("first")
	w.awaitInputs("first", 1, "opened")
	stop := w.start(w.manager(fastConfig(), old, script(2)))
	w.awaitValue("the newest version", "2", "SELECT newest::text FROM daybook.saga_names")
	w.open("other", "send one")
	w.awaitInputs("other", 1, "opened")
	stop()
	o := admin.Operator{DB: w.pool, Actor: "ann", Reason: "2 is rolled back"}
	if err := o.Withdraw(t.Context(), "script", 1); err != nil {
		t.Fatal(err)
	}
	w.answerAndAwaitBuffered("other")
	w.start(w.manager(fastConfig(), old, script(2)))
	w.awaitInputs("other", 1, "opened; answered one")
}

// The lease owner buffers the inputs for an older version that it lacks, once that version's event types have been
// installed.
func TestAnswersForOlderVersionAreBuffered(t *testing.T) {
	t.Parallel()
	next := withoutAnswers{script(2)}
	w := newScriptFixture(t, next)
	w.start(w.manager(fastConfig(), next))
	w.open("other", "send one")
	w.awaitInputs("other", 1, "opened")
	w.exec("UPDATE daybook.sagas SET version = 1")
	if err := install(t.Context(), w.pool, script(1)); err != nil {
		t.Fatal(err)
	}
	w.answerAndAwaitBuffered("other")
	w.start(w.manager(fastConfig(), next, script(1)))
	w.awaitInputs("other", 1, "opened; answered one")
}

// answerAndAwaitBuffered answers the command of an instance whose version is missing, and waits until the answer is
// buffered.
func (w *scriptFixture) answerAndAwaitBuffered(key string) {
	w.t.Helper()
	w.answer(commandID("script", key, 1, "one", 1))
	w.open("behind")
	w.awaitInputs("behind", 1, "opened")
	w.awaitValue("the buffered inputs", "1handler_missing", "SELECT held || stuck FROM daybook.sagas WHERE key = $1", key)
}

// Concurrent installations do not overwrite each other's event types.
func TestConcurrentAnnouncementsMerge(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	types := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
	var all sync.WaitGroup
	for n, name := range types {
		all.Go(func() {
			announce := func(tx pgx.Tx) error {
				return store.Store{Saga: "script"}.Announce(t.Context(), tx, []flow.Parts{{Machine: oneType{script(n + 1), name}}})
			}
			if err := pgx.BeginFunc(t.Context(), w.pool, announce); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	want := strings.Join(append(types, script(1).Types()...), " ") + " 8"
	if got := w.queryText("SELECT array_to_string(types, ' ') || ' ' || newest FROM daybook.saga_names"); got != want {
		t.Errorf("got types and version %s, want all types and version 8", got)
	}
}

type oneType struct {
	*scripted
	eventType string
}

func (m oneType) Types() []string { return []string{m.eventType} }
