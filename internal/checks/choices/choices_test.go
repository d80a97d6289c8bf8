package choices_test

import (
	"context"
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/mirrortest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

var (
	seed      = flag.Uint64("choices.seed", 1, "the seed of the workload")
	minRounds = flag.Int("choices.rounds", 1, "the least number of rounds of each phase; with -v, more show how low a count can get")
)

// choice is one way in which a program differs from the default.
type choice struct {
	name  string
	apply func(*program)
	// off lists the speed-ups that the choice turns off. The App must name each with a cause that contains cause, and no
	// others.
	off   speedups
	cause string
	// overrides names an earlier choice that this one undoes, so that they make no pair.
	overrides string
	// refuses names an earlier choice beside which the App must not start. Its error must contain cause.
	refuses string
}

type speedups = []ability.Speedup

var choices = []choice{
	{name: "inline view", apply: func(p *program) { p.inlineView = true }},
	{name: "view from the log", apply: func(p *program) { p.fromLog = true }},
	{name: "parks single events", apply: func(p *program) { p.Projections.OnFailure = projection.Park }},
	{name: "shared IDs", apply: func(p *program) { p.sharedIDs = true }},
	{name: "unrelated inline view", apply: func(p *program) { p.unrelatedView = true }},
	{name: "inline handler", apply: func(p *program) { p.inlineHandler = true },
		off: speedups{ability.SharedCommits, ability.LocalSteps}, cause: "inline"},
	{name: "searched state view", apply: func(p *program) { p.stateView = true }},
	{name: "state view that ignores details", apply: func(p *program) { p.stateView, p.ignoreDetails = true, true }},
	{name: "handler that loads", apply: func(p *program) { p.pastLoads = true }},
	{name: "frozen window", apply: func(p *program) { p.frozenWindow = true }},
	{name: "middleware", apply: func(p *program) { p.Middleware = append(p.Middleware, passOn) },
		off: speedups{ability.LocalSteps, ability.OmittedOutcomes}, cause: "iddleware"},
	{name: "declared middleware", apply: func(p *program) { p.Middleware = append(p.Middleware, bus.Observing(passOn)) }},
	{name: "pool hook", apply: func(p *program) { p.poolHook = true },
		off: speedups{ability.SharedCommits, ability.LocalSteps}, cause: "PrepareConn"},
	{name: "declared pool hook", overrides: "pool hook", apply: func(p *program) {
		p.poolHook = true
		p.Store.PoolHookIgnoresCaller = true
	}},
	{name: "tenants", apply: func(p *program) { p.Tenants = true }},
	{name: "keys", apply: func(p *program) { p.keys = true }},
	{name: "own router", apply: func(p *program) { p.routed = true }},
	{name: "personal field", apply: func(p *program) { p.personalField = true }},
	{name: "unexported state", apply: func(p *program) { p.unexportedState = true }},
	{name: "snapshots", apply: func(p *program) { p.snapshots = true }, refuses: "unexported state", cause: "byCurrency"},
	{name: "receivers", apply: func(p *program) { p.receivers = true }},
	{name: "declared results", apply: func(p *program) { p.results = true }},
	{name: "new IDs", apply: func(p *program) { p.newIDs = true }},
	{name: "earlier answers count", apply: func(p *program) { p.earlier = saga.CountEarlier }},
	{name: "earlier answers are ignored", overrides: "earlier answers count", apply: func(p *program) { p.earlier = saga.IgnoreEarlier }},
	{name: "first start is kept", apply: func(p *program) { p.keepsFirst = true }},
	{name: "children", apply: func(p *program) { p.children = true }},
	{name: "mirror", apply: func(p *program) { p.target = new(mirrortest.Target[string, account]) }},
	{name: "relay", apply: func(p *program) { p.broker = apptest.NewRecorder() }},
	{name: "second broker", apply: func(p *program) { p.secondBroker = apptest.NewRecorder() }},
	{name: "own settings", apply: func(p *program) { p.ownSettings = true }},
	{name: "imported accounts", apply: func(p *program) {
		p.imports = &daybook.ImportOptions{LeaveOutChanged: true, Publish: true, RunEffects: true}
	}},
	{name: "many partitions", apply: func(p *program) { p.addedPartitions = 24 }},
	{name: "short view interval", apply: func(p *program) { p.Store.ViewInterval = 20 * time.Millisecond }},
	{name: "long view interval", overrides: "short view interval", apply: func(p *program) { p.Store.ViewInterval = time.Second }},
}

func passOn(next bus.Handler) bus.Handler {
	return func(ctx context.Context, c *bus.Command) (bus.Reply, error) { return next(ctx, c) }
}

const (
	// maxRounds limits the search for a round within the limits.
	maxRounds = 100
	// The default's counts are the medians of defaultRounds, which follow as many to warm up.
	defaultRounds = 9
)

// A count per command may be its factor times the default's, plus its slack. The slack matters in bursts, where the
// default's counts are almost zero. On a slow machine, each token read also plans a check of its token.
var (
	factor = counts{commits: 2, statements: 4, plans: 2}
	slack  = counts{commits: 0.25, statements: 2, plans: 3}
)

// The tests of this package are not parallel, because a burst inspects all goroutines.
func TestChoices(t *testing.T) {
	testscale.Long(t)
	t.Logf("seed %d", *seed)
	limits := measureDefault(t)
	t.Run("alone", func(t *testing.T) {
		for _, c := range choices {
			t.Run(c.name, func(t *testing.T) { check(t, limits, c) })
		}
	})
	for i, first := range choices {
		for _, second := range choices[i+1:] {
			if second.overrides == first.name {
				continue
			}
			t.Run(first.name+" and "+second.name, func(t *testing.T) {
				if second.refuses == first.name {
					b := newBank(pgtest.New(t), programOf(t, first, second))
					defer b.app.Close()
					apptest.WantError(t, b.app.Migrate(t.Context()), second.cause)
					return
				}
				check(t, limits, first, second)
			})
		}
	}
}

// measureDefault returns the limits of each phase, by its name.
func measureDefault(t *testing.T) map[string]counts {
	w := startWorkload(t, programOf(t))
	defer w.stop()
	limits := map[string]counts{}
	for _, p := range phases {
		var rounds []counts
		for range 2 * defaultRounds {
			rounds = append(rounds, w.count(p))
		}
		usual := medians(rounds[defaultRounds:])
		t.Logf("%s: %s", p.name, usual)
		var limit counts
		for kind := range limit {
			limit[kind] = factor[kind]*usual[kind] + slack[kind]
		}
		// Otherwise a default App that has lost a speed-up would excuse all choices.
		limit[commits] = min(limit[commits], p.maxCommits)
		wantWithin(t, w, p, limit)
		limits[p.name] = limit
	}
	w.contend()
	w.audit()
	wantNamed(t, w.log.list(), nil)
	return limits
}

func check(t *testing.T, limits map[string]counts, chosen ...choice) {
	w := startWorkload(t, programOf(t, chosen...))
	for _, p := range phases {
		p.run(w)
		if !slices.ContainsFunc(chosen, p.isSlowedBy) {
			wantWithin(t, w, p, limits[p.name])
		}
	}
	w.contend()
	w.audit()
	wantNamed(t, w.log.list(), chosen)
}

func (p phase) isSlowedBy(c choice) bool {
	return slices.ContainsFunc(p.needs, func(s ability.Speedup) bool { return slices.Contains(c.off, s) })
}

// wantWithin repeats a phase until each count has been within its limit.
func wantWithin(t *testing.T, w *workload, p phase, limit counts) {
	t.Helper()
	best := w.count(p)
	rounds := 1
	for ; rounds < *minRounds || rounds < maxRounds && best.exceeds(limit); rounds++ {
		for kind, n := range w.count(p) {
			best[kind] = min(best[kind], n)
		}
	}
	t.Logf("%s: %s in %d rounds", p.name, best, rounds)
	if best.exceeds(limit) {
		t.Errorf("%s: got %s per command, want at most %s; the last round sent:\n%s", p.name, best, limit, w.meter.describe())
	}
}

// causesOf returns the causes for which the choices turn a speed-up off.
func causesOf(speedup ability.Speedup, chosen []choice) (causes []string) {
	for _, c := range chosen {
		if slices.Contains(c.off, speedup) {
			causes = append(causes, c.cause)
		}
	}
	return causes
}

// wantNamed checks that the App has named exactly the speed-ups that the choices turn off.
func wantNamed(t *testing.T, named []ability.Off, chosen []choice) {
	t.Helper()
	for _, off := range named {
		if !slices.ContainsFunc(causesOf(off.Speedup, chosen), func(cause string) bool { return strings.Contains(off.Cause, cause) }) {
			t.Errorf("the App has turned %q off, because %s", off.Speedup, off.Cause)
		}
	}
	for _, c := range chosen {
		for _, speedup := range c.off {
			if !names(named, speedup) {
				t.Errorf("the App has not said that the choice %q turns %q off", c.name, speedup)
			}
		}
	}
}
