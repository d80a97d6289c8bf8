package projection

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection/admin"
)

func viewOfState[S any](evolve func(S, added) S) View[string, S] {
	typ := aggregate.Define("test", evolve, eventstore.NewCatalog(eventstore.TypeOf[added]("test.added")))
	return View[string, S]{Name: "states", Version: 1, Folds: StateOf(typ)}
}

func (w *fixture) audit(d Definition) []finding.Finding {
	subject, err := Inspect(d)
	livetest.Check(w.t, err)
	found, err := new(viewcheck.Audits).Run(w.t.Context(), viewcheck.Log{Pool: w.pool, SafeHead: w.store.SafeHead}, []viewcheck.Subject{subject})
	livetest.Check(w.t, err)
	return found
}

// Each event overwrites one element of a large row, so that element is encoded as often as the row is searched for changes.
func TestLargeRowsAreSearchedOncePerBatch(t *testing.T) {
	type large struct {
		List []metered
		Map  map[int]metered
	}
	const elements, events = 300, 200
	evolve := func(s large, e added) large {
		if s.Map == nil {
			s = large{make([]metered, elements), map[int]metered{}}
			for i := range elements {
				s.Map[i] = ""
			}
		}
		s.List[0] = metered(fmt.Sprint(e.N))
		s.Map[0] = s.List[0]
		return s
	}
	ordinary := View[string, large]{Name: "rows", Version: 1, Events: testEvents}
	ordinary.Folds = append(ordinary.Folds, On(ByStream, func(s large, e Event[added]) large { return evolve(s, e.Payload) }))
	var log []eventstore.RecordedEvent
	for n := range int64(events) {
		log = append(log, eventstore.RecordedEvent{EventData: encode(t, added{n})[0], Stream: stream("a")})
	}
	// An ordinary view encodes the row after the first event, and then what has changed. A state view encodes it after the last.
	for want, v := range map[int64]View[string, large]{2 * (elements + 1): ordinary, 2 * elements: viewOfState(evolve)} {
		c, err := v.compile()
		livetest.Check(t, err)
		before := meteredEncodings.Load()
		livetest.Check(t, c.replay(log, map[rowKey]any{}, nil))
		if n := meteredEncodings.Load() - before; n != want {
			t.Errorf("%s: %d encodings, want %d", v.Name, n, want)
		}
	}
}

func TestFoldsOfLargeRowsSeeNormalizedElements(t *testing.T) {
	t.Parallel()
	type names struct {
		List  []lowered
		Map   map[int]lowered
		Upper int
	}
	s, err := foldNumbers(t, 300, func(s names, n int) names {
		if n == 0 {
			s.Map = map[int]lowered{}
		} else if s.Map[n-1] != "a" || s.List[n-1] != "a" || s.List[(n-1)/2] != "a" {
			s.Upper++
		}
		s.List = append(s.List, "A")
		s.List[n/2] = "A"
		s.Map[n] = "A"
		return s
	})
	if err != nil || s.Upper != 0 || len(s.List) != 300 || len(s.Map) != 300 {
		t.Errorf("%d folds saw upper case, with %d elements and %d entries (error %v); want 0, 300 and 300", s.Upper, len(s.List), len(s.Map), err)
	}
}

func TestBulkFoldsTheEventsThatWaitForALargeRow(t *testing.T) {
	t.Parallel()
	v := viewOfState(func(list []int64, e added) []int64 { return append(list, e.N) })
	w := newFixture(t, v)
	w.append("a", firstNumbers(903)...)
	w.append("b", firstNumbers(8)...)
	want, err := v.Replay(w.store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}))
	livetest.Check(t, err)
	foldInBulk(w, v, 800)
	if got := rowsOf(w, v); !reflect.DeepEqual(got, want) || len(got["a"]) != 903 {
		t.Errorf("the rows are %v, want %v", got, want)
	}
}

func TestStateViewKeepsEmptyCollections(t *testing.T) {
	t.Parallel()
	type (
		labels struct {
			Tags []string `json:"tags,omitempty"`
			None []string `json:"none,omitempty"`
		}
		shelf struct {
			labels
			Counts map[int64]int `json:"counts,omitempty"`
		}
		store struct{ Aisles map[int][]*shelf }
	)
	evolve := func(s store, e added) store {
		if s.Aisles == nil {
			return store{map[int][]*shelf{1: {nil, {labels{Tags: []string{}}, map[int64]int{}}}}}
		}
		s.Aisles[1][1].Counts[e.N]++
		return s
	}
	v := viewOfState(evolve)
	w := newFixture(t, v)
	w.start(w.runner(Config{}, v))
	var want store
	for range 2 {
		want = evolve(want, added{7})
		if w.wait(w.append("a", added{7}), v); !reflect.DeepEqual(rowsOf(w, v)["a"], want) {
			t.Fatalf("the shelf is %#v, want %#v", rowsOf(w, v)["a"].Aisles[1][1], want.Aisles[1][1])
		}
	}

	w.exec("UPDATE readmodels.states_v1 SET aisles = aisles #- '{1,1,tags}'") // as an earlier release has stored it
	report, err := admin.New(w.pool, "").Verify(t.Context(), v.Name, nil)
	if found := w.audit(v); err != nil || report.Different > 0 || len(found) > 0 {
		t.Errorf("got the report %+v (error %v) and the findings %v, want no difference", report, err, found)
	}
}

func TestStateViewNamesARemedyForRefusedText(t *testing.T) {
	t.Parallel()
	type note struct {
		Text string
		Seen map[string]bool
	}
	for want, state := range map[string]note{
		`projection: column "seen" cannot hold state note.Seen`: {Seen: map[string]bool{"\x00": true}},
		`): projection: field Search: the columns ["text"]`:     {Text: "a" + strings.Repeat("\u0301\u0323", 4000)},
	} {
		v := viewOfState(func(note, added) note { return state })
		v.Search = []string{"text"}
		_, err := v.Replay(func(yield func(eventstore.RecordedEvent, error) bool) {
			yield(eventstore.RecordedEvent{EventData: encode(t, added{})[0], Stream: stream("a")}, nil)
		})
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.Contains(got, "evolve function") {
			t.Errorf("got %v, want %q and a remedy in the evolve function", err, want)
		}
	}
}

func TestAuditReportsInlineRowsThatDependOnOrder(t *testing.T) {
	t.Parallel()
	var w *fixture
	var overtake sync.Once
	v := View[string, int64]{Name: "digits", Version: 1, Events: testEvents, Inline: true}
	v.Folds = append(v.Folds, On(
		func(e Event[added]) string {
			if e.Payload.N == 1 { // the event has its position, and its row is not locked yet
				overtake.Do(func() { w.append("b", added{2}) })
			}
			return "all"
		},
		func(digits int64, e Event[added]) int64 { return 10*digits + e.Payload.N }))
	sums := scaledSums("sums", func(Event[added]) string { return "all" }, 1)
	sums.Inline = true
	w = newFixture(t, v, sums).withInline(v, sums)
	w.append("a", added{1})
	found := append(w.audit(v), w.audit(sums)...)
	if len(found) != 1 || found[0].ID() != "view-depends-on-order:digits" || !found[0].Suspicion {
		t.Errorf("the rows %v have the findings %v, want one suspicion", rowsOf(w, v), found)
	}
}

func TestSlowFoldsOfALargeRowAreLoggedOnce(t *testing.T) {
	t.Parallel()
	type lists struct{ All [][]int64 }
	for size, want := range map[int]int{1: 0, 200: 1} {
		v := View[string, lists]{Name: "rows", Version: 1, Events: testEvents}
		v.Folds = append(v.Folds, On(ByStream, func(s lists, _ Event[added]) lists {
			time.Sleep(slowFold) // the time that a much larger row takes
			return lists{append(s.All, make([]int64, size))}
		}))
		c, err := v.compile()
		livetest.Check(t, err)
		var lines livetest.LogBuffer
		c.logger.Store(lines.Logger())
		log := slices.Repeat([]eventstore.RecordedEvent{{EventData: encode(t, added{1})[0], Stream: stream("a")}}, slowSteps)
		for range 2 {
			livetest.Check(t, c.replay(log, map[rowKey]any{}, nil))
		}
		if got := strings.Count(lines.String(), "rows of their own"); got != want {
			t.Errorf("lists of %d: got %d warnings, want %d", size, got, want)
		}
	}
}
