package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

type credited struct{ Cents int64 }

var creditEvents = eventstore.NewCatalog(eventstore.TypeOf[credited]("till.credited"))

// tillFixture is a store with 20 events of one cent each, for the view "tills". Version N of the view multiplies by N.
type tillFixture struct {
	t     *testing.T
	pool  *pgxpool.Pool
	store *pgstore.Store
}

func newTillFixture(t *testing.T) tillFixture {
	pool := pgtest.New(t)
	w := tillFixture{t, pool, livetest.Store(t, pool, pgstore.Config{})}
	for range 20 {
		event, err := creditEvents.Encode(credited{1})
		livetest.Check(t, err)
		_, err = w.store.Append(t.Context(), eventstore.To(eventstore.StreamID{Category: "till", ID: "a"}, eventstore.AnyVersion, event))
		livetest.Check(t, err)
	}
	return w
}

func (w tillFixture) install(version int) projection.Definition {
	v := projection.View[string, int64]{Name: "tills", Version: version, ManualSwitch: true, Events: creditEvents, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(sum int64, e projection.Event[credited]) int64 { return sum + e.Payload.Cents*int64(version) }),
	}}
	livetest.Check(w.t, projector.Install(w.t.Context(), w.pool, v))
	return v
}

func (w tillFixture) deploy(version int) {
	runner, err := projector.NewRunner(w.pool, w.store.Log(), projection.Config{}, w.install(version))
	livetest.Check(w.t, err)
	livetest.Start(w.t, runner.Run)
	livetest.Check(w.t, admin.New(w.pool, "").Wait(w.t.Context(), "tills", nil))
}

// run checks the exit code of a command, and that its output or error contains want.
func (w tillFixture) run(line string, code int, want string) string {
	w.t.Helper()
	cfg := w.pool.Config().ConnConfig
	address := fmt.Sprintf("postgres://%s@%s:%d/%s", url.UserPassword(cfg.User, cfg.Password), cfg.Host, cfg.Port, cfg.Database)
	out, err := run(w.t, append(strings.Fields(line), "--database", address)...)
	if exitCode(err) != code || !strings.Contains(fmt.Sprint(out, err), want) {
		w.t.Fatalf("%s: exit code %d, want %d and %q:\n%s%v", line, exitCode(err), code, want, out, err)
	}
	return out
}

// wantVersions runs a projection command and checks the versions and roles that it prints. The only state that it
// checks is "paused".
func (w tillFixture) wantVersions(line, want string) {
	w.t.Helper()
	var all []admin.Status
	livetest.Check(w.t, json.Unmarshal([]byte(w.run("projection "+line+" -o json", 0, "")), &all))
	var got []string
	for _, s := range all {
		if got = append(got, fmt.Sprint(s.Version, " ", s.Role)); s.State == "paused" {
			got[len(got)-1] += " paused"
		}
	}
	if strings.Join(got, ", ") != want {
		w.t.Fatalf("%s: got %+v, want %s", line, all, want)
	}
}

func (w tillFixture) wantSum(want int) {
	w.t.Helper()
	if got := livetest.QueryValue[int](w.t, w.pool, "SELECT value FROM readmodels.tills"); got != want {
		w.t.Fatalf("readers see %d, want %d", got, want)
	}
}

func TestProjectionRequestsAndRefusals(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	w.run("projection list -o json", 0, "[]")
	w.install(1)
	w.run("projection list", 0, "no worker  0 of 20")
	for line, want := range map[string]string{
		"show till": "no such projection", "pause tills 7": "version 7 is not installed", "drop tills 1": "is active",
		"switch tills": "name the version", "rollback tills": "no retired predecessor",
		"rebuild tills --cancel": "no rebuild", "rebuild tills --rate -1": "rate -1",
	} {
		w.run("projection "+line, exitRefused, want)
	}
	for line, want := range map[string]string{
		"list -o yaml": "text or json", "drop tills": "VERSION is missing", "pause tills 0": "from 1", "list --schema absent": "daybook migrate",
	} {
		w.run("projection "+line, 1, want)
	}
	w.run("projection rebuild tills --rate 5 --no-wait", 0, "(limit 5)")
	w.wantVersions("pause tills 1", "1 shadow paused, 1 active paused")
	w.wantVersions("rebuild tills --cancel", "1 active paused")
	w.install(2)
	w.wantVersions("rebuild tills --cancel", "1 active paused, 2 building paused")
	w.wantVersions("resume tills", "1 active, 2 building paused")
	w.wantVersions("switch tills 2 --no-wait", "1 active, 2 building")
	w.wantVersions("drop tills 2", "1 active")
	if livetest.QueryValue[bool](t, w.pool, "SELECT to_regclass('readmodels.tills_v2') IS NOT NULL") {
		t.Error("the dropped version still has its table")
	}

	ops := admin.New(w.pool, "")
	livetest.Check(t, ops.Rebuild(t.Context(), "tills"))
	err := ops.Wait(t.Context(), "tills", func(admin.Status) { livetest.Check(t, ops.Cancel(t.Context(), "tills")) })
	if err == nil || !strings.Contains(err.Error(), "cancelled") {
		t.Errorf("waiting for a cancelled rebuild: got %v, want an error that says so", err)
	}
}

func TestProjectionSwitchAndRollback(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	w := newTillFixture(t)
	w.deploy(1)
	w.deploy(2)
	w.run("projection show tills", 0, "building  ready")
	w.wantSum(20)
	w.wantVersions("switch tills", "1 retired, 2 active")
	w.wantSum(40)
	w.run("projection drop tills 1", exitRefused, "still deployed")
	w.wantVersions("rollback tills", "1 active, 2 retired")
	w.wantSum(20)
	w.run("projection rollback tills", exitRefused, "no retired predecessor")
}

func TestVersionsShowTheSameEndOfTheLog(t *testing.T) {
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	w.install(2)
	livetest.Exec(t, w.pool, "UPDATE daybook.segments SET floor = 21 WHERE version = 1") // an enqueued message can move a checkpoint past the last event
	w.run("projection show tills", 0, " 21 of 21")
	w.run("projection show tills", 0, " 0 of 21")
}

func TestProjectionVerifyRepairAndRebuild(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	w := newTillFixture(t)
	w.deploy(1)
	livetest.Exec(t, w.pool, "UPDATE readmodels.tills_v1 SET value = 21; INSERT INTO readmodels.tills_v1 VALUES (E'\\x1b[2J', 1)")
	w.run("projection verify tills -o json", exitDifferent, `"different": 2`)
	w.run("status", 0, "tills v1 has 2 wrong rows")
	if out := w.run("projection verify tills --repair a", exitDifferent, "1 difference in 2 rows at position 20"); strings.Contains(out, "\x1b") {
		t.Errorf("a key reached the terminal unescaped: %q", out)
	}
	livetest.Exec(t, w.pool, "DELETE FROM readmodels.tills_v1 WHERE key = 'a'")
	w.run("projection verify tills --repair a --repair-only", 0, "") // a verification would find the other row
	if !livetest.QueryValue[bool](t, w.pool, "SELECT count(*) = 1 FROM readmodels.tills_v1 WHERE key = 'a'") {
		t.Error("--repair-only has not stored the row")
	}
	w.run("projection verify tills --repair-only", 1, "add --repair KEY")
	w.wantVersions("rebuild tills", "1 active")
	w.run("projection verify tills", 0, "0 differences in 1 row")
}

func TestVerifyDoesNotSuggestARepairThatHasFailed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	var calls atomic.Int64
	impure := projection.View[string, int64]{Name: "tills", Version: 1, Events: creditEvents, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(int64, projection.Event[credited]) int64 { return calls.Add(1) }),
	}}
	livetest.Check(t, projector.Install(t.Context(), w.pool, impure))
	runner, err := projector.NewRunner(w.pool, w.store.Log(), projection.Config{}, impure)
	livetest.Check(t, err)
	livetest.Start(t, runner.Run)
	livetest.Check(t, admin.New(w.pool, "").Wait(t.Context(), "tills", nil))
	w.run("projection verify tills --repair a", exitDifferent, "still differs after the repair")
}

func TestProjectionRebuildOfOneStream(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newTillFixture(t)
	w.install(1)
	for flags, want := range map[string]string{
		"--stream till-b": `no stream "till-b"`, "--stream a": "no dash", "--tenant acme": "tenant",
	} {
		w.run("projection rebuild tills "+flags, exitRefused, want)
	}
	w.run("projection rebuild tills --stream=", 1, "--stream is empty")
	w.run("projection rebuild tills --stream till-a --no-wait", 0, "")
	w.run("projection history tills -o json", 0, `"waiting"`)
	w.run("projection rebuild tills --cancel", 0, "")
	w.run("projection rebuild tills --cancel", exitRefused, "no rebuild")

	total := projection.View[string, int64]{Name: "total", Version: 1, Events: creditEvents, Folds: []projection.Fold[string, int64]{
		projection.On(func(projection.Event[credited]) string { return "all" }, func(n int64, _ projection.Event[credited]) int64 { return n + 1 }),
	}}
	livetest.Check(t, projector.Install(t.Context(), w.pool, total))
	runner, err := projector.NewRunner(w.pool, w.store.Log(), projection.Config{}, w.install(1), total)
	livetest.Check(t, err)
	livetest.Start(t, runner.Run)
	for view, scope := range map[string]string{"tills": `"stream"`, "total": `"everything"`} {
		livetest.Check(t, admin.New(w.pool, "").Wait(t.Context(), view, nil))
		livetest.Exec(t, w.pool, "UPDATE readmodels."+view+"_v1 SET value = 99")
		w.run("projection rebuild --stream till-a "+view, 0, "")
		w.run("projection history -o json "+view, 0, scope)
		if got := livetest.QueryValue[int](t, w.pool, "SELECT value FROM readmodels."+view); got != 20 {
			t.Errorf("%s: got %d, want 20", view, got)
		}
	}
}

func TestProjectionRebuildNamesAnUndecodableEvent(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	w := newTillFixture(t)
	w.deploy(1)
	livetest.Exec(t, pgtest.Superuser(t, w.pool), `SET LOCAL session_replication_role = replica; UPDATE daybook.events SET data = '\xc1' WHERE position = 7`)
	w.run("projection rebuild tills", 1, "position 7")
	w.run("deadletter list --consumer tills --version -1", 0, "tills v1 (shadow)  till-a")
	w.wantSum(20)
}

func TestShowGivesTheProgressInMemory(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	livetest.Check(t, new(settings).printProjections(&out, []admin.Status{{Version: 2, Applied: 10, Folded: 70, Head: 100}}, time.Now()))
	wantContains(t, out.String(), "10 of 100 (70 in memory)")
}

func TestRetiredVersionWithoutOwnerIsNotRunning(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	livetest.Check(t, new(settings).printProjections(&out, []admin.Status{
		{Version: 1, Role: "retired", State: "running"},
		{Version: 2, Role: "retired", State: "running", Owners: []string{"a"}},
	}, time.Now()))
	wantContains(t, out.String(), "retired  retired", "retired  running")
}
