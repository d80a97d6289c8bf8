package aggregatetest_test

import (
	"errors"
	"maps"
	"math"
	"math/big"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type taken struct{ Cents int }

var tillEvents = eventstore.NewCatalog(eventstore.TypeOf[taken]("till.taken", eventstore.Tagged("shop", func(taken) string { return "1" })))

type till struct {
	Version int
	Cents   map[string]int
	Log     []int
	Last    *int
	seen    map[int]struct{}
	Other   any
}

func (s till) evolve(e any) till {
	s.Version++
	if e, ok := e.(taken); ok {
		if s.Cents == nil {
			s.Cents = map[string]int{}
			s.seen = map[int]struct{}{}
		}
		s.Cents["eur"] += e.Cents
		s.Log = append(s.Log, e.Cents)
		s.Last = &e.Cents
	}
	return s
}

func storing(value func() any) func(till, any) till {
	return func(s till, _ any) till {
		s.Other = value()
		return s
	}
}

// tillCase is a program. touch, unless nil, is called with the state in a decision.
type tillCase struct {
	evolve func(till, any) till
	touch  func(till) error
	want   []string // parts of the failure, or nil if the program is correct
}

func (c tillCase) decide(s till) ([]any, error) {
	if c.touch != nil {
		if err := c.touch(s); err != nil {
			return nil, err
		}
	}
	return []any{taken{10}}, nil
}

func (c tillCase) alone(t testing.TB) {
	aggregatetest.For(t, aggregate.Define("till", c.evolve, tillEvents)).Given(taken{20}).When(c.decide).Then(taken{10})
}

func (c tillCase) inWork(t testing.TB) {
	s := aggregatetest.ForWork(t)
	tills := aggregate.NewRepository(s.Store(), aggregate.Define("till", c.evolve, tillEvents))
	s.Given(aggregatetest.In(tills, "1", taken{20})).
		When(func(w *aggregate.Work) error { return tills.In(w, "1").Decide(c.decide) }).
		Then(aggregatetest.In(tills, "1", taken{10}))
}

func (c tillCase) throughState(t testing.TB) {
	s := aggregatetest.ForWork(t)
	tills := aggregate.NewRepository(s.Store(), aggregate.Define("till", c.evolve, tillEvents))
	s.Given(aggregatetest.In(tills, "1", taken{20})).When(func(w *aggregate.Work) error {
		state, err := tills.In(w, "1").State()
		return errors.Join(err, c.touch(state), tills.In(w, "1").Decide(tillCase{}.decide))
	}).Then(aggregatetest.In(tills, "1", taken{10}))
}

func (c tillCase) asBoundary(t testing.TB) {
	s := aggregatetest.ForWork(t)
	tills := aggregate.NewRepository(s.Store(), aggregate.Define("till", till.evolve, tillEvents))
	s.Given(aggregatetest.In(tills, "1", taken{20})).When(func(w *aggregate.Work) error {
		_, err := aggregate.NewBoundary("shop", c.evolve, tillEvents).Read(w, "1")
		return err
	}).Then()
}

func (c tillCase) check(t *testing.T, scenario func(testing.TB)) {
	t.Helper()
	f := &fakeTB{}
	var running sync.WaitGroup
	running.Go(func() { scenario(f) })
	running.Wait()
	for _, do := range f.cleanups {
		do()
	}
	got := f.text.String()
	if f.failed != (c.want != nil) || slices.ContainsFunc(c.want, func(part string) bool { return !strings.Contains(got, part) }) {
		t.Errorf("the failure is %q, want %q", got, c.want)
	}
}

func TestDecisionThatChangesItsStateFails(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]tillCase{
		"map":        {touch: func(s till) error { s.Cents["eur"] += 10; return nil }, want: []string{`- Cents["eur"]: 20`, `+ Cents["eur"]: 30`, "maps.Clone"}},
		"slice":      {touch: func(s till) error { s.Log[0] = 1; return nil }, want: []string{"+ Log[0]: 1"}},
		"pointer":    {touch: func(s till) error { *s.Last = 1; return nil }, want: []string{"+ Last: 1"}},
		"unexported": {touch: func(s till) error { s.seen[7] = struct{}{}; return nil }, want: []string{"+ seen[7]"}},
		"refusal":    {touch: func(s till) error { clear(s.Cents); return errAlready }, want: []string{"changes field Cents"}},
	} {
		t.Run(name, func(t *testing.T) {
			c.evolve = till.evolve
			c.check(t, c.alone)
			if c.want = nil; name != "refusal" { // in a unit of work, the change is lost
				c.check(t, c.inWork)
				c.check(t, c.throughState)
			}
		})
	}
}

func TestEvolveThatDiffersInAReplayFails(t *testing.T) {
	t.Parallel()
	impure := []string{"field Other differs", `"till.taken"`, "into the event", "+ Other"}
	large := map[int]int{}
	for n := range 500 {
		large[n] = n
	}
	for name, c := range map[string]tillCase{
		"clock":        {evolve: storing(func() any { return time.Now() }), want: impure},
		"seconds":      {evolve: storing(func() any { return time.Now().Unix() }), want: impure},
		"milliseconds": {evolve: storing(func() any { return time.Now().UnixMilli() }), want: impure},
		"formatted":    {evolve: storing(func() any { return time.Now().Format(time.RFC3339) }), want: impure},
		"random":       {evolve: storing(func() any { return rand.Int64() }), want: impure},
		"map order":    {evolve: storing(func() any { return slices.Collect(maps.Keys(maps.Collect(maps.All(large)))) }), want: impure},
		"pointer": {want: []string{"*aggregatetest_test.taken", "`case taken:`", "+ Log[0]: 20"}, evolve: func(s till, e any) till {
			s.Version++
			if e, ok := e.(*taken); ok {
				s.Log = append(s.Log, e.Cents)
			}
			return s
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.check(t, c.alone)
				c.check(t, c.inWork)
				c.check(t, c.asBoundary)
			})
		})
	}
}

func TestEvolveThatRemembersEventsOutsideItsStateFails(t *testing.T) {
	t.Parallel()
	seen := map[any]bool{}
	c := tillCase{want: []string{"-live +replay"}, evolve: func(s till, e any) till {
		if seen[e] {
			return s
		}
		seen[e] = true
		return s.evolve(e)
	}}
	c.check(t, c.alone)
}

// salted has several representations of one value.
type salted struct{ value, salt int }

func (s salted) Equal(other salted) bool { return s.value == other.value }

type lazy struct {
	once  sync.Once
	total int
}

func TestCorrectProgramsPassTheReplay(t *testing.T) {
	t.Parallel()
	started := time.Now()
	for name, c := range map[string]tillCase{
		"in place": {evolve: till.evolve},
		"odd values": {evolve: storing(func() any {
			cycle := &till{}
			cycle.Other = cycle
			return []any{
				math.NaN(), map[float64]int{math.NaN(): 1}, func() {}, make(chan int), new(sync.Mutex), big.NewInt(7), big.NewRat(1, 3),
				started, noon.In(time.FixedZone("", rand.IntN(3600))), cycle, map[*int]int{new(1): 1, new(2): 2}, salted{1, rand.Int()}, errAlready,
			}
		})},
		"lazy field": {evolve: storing(func() any { return new(lazy) }), touch: func(s till) error {
			l := s.Other.(*lazy)
			l.once.Do(func() { l.total = 1 })
			return nil
		}},
		"ignores the event": {evolve: func(s till, _ any) till { return s }},
		"counts unknown events": {evolve: func(s till, e any) till {
			if _, known := e.(taken); !known {
				s.Version++
			}
			return s
		}},
		"panics on unknown events": {evolve: func(s till, e any) till { _ = e.(taken); return s }},
	} {
		t.Run(name, func(t *testing.T) {
			c.check(t, c.alone)
			c.check(t, c.inWork)
			c.check(t, c.asBoundary)
		})
	}
}

func TestReplayIsInvisibleDuringTheTest(t *testing.T) {
	t.Parallel()
	var folds, decisions int
	c := tillCase{evolve: func(s till, e any) till { folds++; return s.evolve(e) }, touch: func(till) error { decisions++; return nil }}
	s := aggregatetest.For(t, aggregate.Define("till", c.evolve, tillEvents)).Given(taken{2}, taken{1})
	slices.Sort(s.State().Log) // a change by the test is no fault of the program
	s.When(c.decide).Then(taken{10})
	if folds != 3 || decisions != 1 {
		t.Errorf("%d folds and %d decisions, want 3 and 1", folds, decisions)
	}
}

func TestReplaysPrecedeTheTestsDeferredCalls(t *testing.T) {
	t.Parallel()
	rate := 2
	defer func() { rate = 0 }()
	c := tillCase{evolve: storing(func() any {
		if rate == 0 {
			t.Error("Evolve was called after the test had returned")
		}
		return rate
	})}
	c.alone(t)
	c.inWork(t)
	c.asBoundary(t)
}

func TestEvolveGetsOnlyWhatProductionPasses(t *testing.T) {
	t.Parallel()
	strict := func(s till, e any) till {
		switch e.(type) {
		case taken:
		default:
			t.Errorf("Evolve got %T", e)
		}
		return s
	}
	for _, evolve := range []func(till, any) till{strict, func(s till, e any) till { return strict(s, e) }} {
		c := tillCase{evolve: evolve}
		c.alone(t)
		c.inWork(t)
		c.asBoundary(t)
	}
}

func TestLongScenarioFoldsEachEventALimitedNumberOfTimes(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	foldsOf := func(steps int) (folds int) {
		count := func() { folds++ }           // in Evolve itself, this would postpone the replays
		synctest.Test(t, func(t *testing.T) { // without a clock, every check makes all its replays
			s := aggregatetest.For(t, aggregate.Define("till", func(n int, _ any) int { count(); return n + 2 }, tillEvents))
			for range steps {
				s.Given(taken{1})
			}
		})
		return folds
	}
	if short, long := foldsOf(200), foldsOf(800); long > 4*short {
		t.Errorf("200 steps take %d folds, and 800 take %d", short, long)
	}
}
