package sagamanager

import (
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

// invalidDefinition always fails validation.
type invalidDefinition struct{ scripted }

func (*invalidDefinition) Parts() (flow.Parts, error) {
	return flow.Parts{}, errors.New("as it is wrong")
}
func (*invalidDefinition) Validate() error { return errors.New("as it is wrong") }

func TestNewValidatesArguments(t *testing.T) {
	t.Parallel()
	_, err := newTestManager(nil, nil, nil, Config{Lease: 1, BatchSize: -1, Attempts: -1, KeepEnded: -1, Poll: 1, Timeout: -1})
	for _, want := range []string{
		"Config.Lease", "Config.BatchSize", "Config.Attempts",
		"Config.KeepEnded", "Config.Poll", "Config.Timeout",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	for want, definitions := range map[string][]testDefinition{
		"as it is wrong":                {&invalidDefinition{}},
		"has the same name and version": {script(1), script(1)},
		"definition 2 is nil":           {script(1), nil},
	} {
		if _, err := newTestManager(&pgxpool.Pool{}, newFakeSender(), newFakeSender(), Config{}, definitions...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want an error with %q, got %v", want, err)
		}
	}
	var fault *saga.DefinitionError
	if _, err := newTestManager(&pgxpool.Pool{}, newFakeSender(), newFakeSender(), Config{}, script(1), script(1)); !errors.As(err, &fault) || fault.Saga != "script" {
		t.Errorf("got %v, want a DefinitionError for the saga script", err)
	}
}

func TestInstall(t *testing.T) {
	t.Parallel()
	if err := install(t.Context(), nil, &invalidDefinition{}, nil); err == nil || !strings.Contains(err.Error(), "as it is wrong") || !strings.Contains(err.Error(), "definition 2 is nil") {
		t.Errorf("got %v, want errors for both definitions", err)
	}
	w := newScriptFixture(t)
	wantNotInstalled := func(err error, want string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	wantNotInstalled(w.manager(fastConfig(), script(1)).Run(t.Context()), "call App.Migrate")
	done := make(chan error, 4)
	for range 4 {
		go func() { done <- install(t.Context(), w.pool, script(1), script(2)) }()
	}
	for range 4 {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if got := w.queryText("SELECT string_agg(consumer || ' ' || version || ' ' || kind, ', ' ORDER BY consumer) FROM daybook.consumers"); got != "saga-script 1 saga, saga-script-replies 1 saga" {
		t.Errorf("got consumers %s, want one for events and one for replies", got)
	}
	empty := pgtest.Empty(t)
	wantNotInstalled(install(t.Context(), empty, script(1)), "tables are missing")
	w.exec("UPDATE daybook.consumers SET kind = 'projection'")
	if err := w.manager(fastConfig(), script(1)).Run(t.Context()); err == nil || !strings.Contains(err.Error(), "another name") {
		t.Errorf("got %v, want an error about the name conflict", err)
	}
}

// The privileges of the grants script are enough to run sagas.
func TestManagerRunsWithRuntimeRole(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newScriptFixture(t, script(1), testReactor{})
	app := livetest.RuntimeRole(t, w.pool, "", "GRANT INSERT ON sent")
	m, err := newTestManager(app, w.store.Log(), w.sender, fastConfig(), script(1), testReactor{})
	if err != nil {
		t.Fatal(err)
	}
	stop := w.start(m)
	w.exercise(m, "x", "idle-", 0)
	stop()
}

// Health reports a manager that is not running, on standby, or has overdue timers.
func TestManagerHealth(t *testing.T) {
	t.Parallel()
	w := newScriptFixture(t, script(1))
	m := w.manager(fastConfig(), script(1))
	if h := m.Health(t.Context()); h.Ready || h.Reason != "call Run" {
		t.Errorf("got %+v before Run, want not ready", h)
	}
	stop := w.start(m)
	livetest.Eventually(t, "the manager is ready", func() bool { return m.Health(t.Context()).Ready })
	h := m.Health(t.Context())
	var parts []string
	for _, p := range h.Parts {
		parts = append(parts, p.Component)
	}
	if got := strings.Join(parts, ", "); got != "saga script events, saga script replies, saga script timers, saga script manager" {
		t.Errorf("got parts %s, want events, replies, timers and manager", got)
	}
	other := w.manager(fastConfig(), script(1))
	stopOther := w.start(other)
	livetest.Eventually(t, "the second manager stands by", func() bool {
		h := other.Health(t.Context())
		return h.Ready && h.Parts[0].State == "standby"
	})
	if err := other.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "runs already") {
		t.Errorf("second Run: got %v, want an error that it is already running", err)
	}
	stop()
	livetest.Eventually(t, "the second manager takes over", func() bool { return other.Health(t.Context()).Parts[0].State == "running" })
	// A timer that is not yet due is healthy. A due timer that cannot fire, here because of a lock, is overdue.
	w.open("x", "timer later 24h", "timer late 1h")
	w.awaitInputs("x", 1, "opened")
	if h := other.Health(t.Context()); !h.Ready {
		t.Errorf("got %+v with timers that are not due, want ready", h)
	}
	stopOther()
	w.exec("UPDATE daybook.timers SET visible_at = clock_timestamp() - interval '5 minutes' WHERE name LIKE '%:late'")
	lock, err := w.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	livetest.Exec(t, lock, "SELECT FROM daybook.timers WHERE name LIKE '%:late' FOR UPDATE")
	w.start(other)
	livetest.Eventually(t, "the timers are overdue", func() bool {
		h := other.Health(t.Context())
		return !h.Ready && h.State == "overdue" && strings.Contains(h.Reason, "saga script timers overdue: timers have been overdue since ")
	})
	if err := lock.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	livetest.Eventually(t, "the manager is ready again", func() bool { return other.Health(t.Context()).Ready })
}
