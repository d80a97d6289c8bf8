package laws

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
	"github.com/daybook-go/daybook/projection"
)

// viewsEvent is the only event. If it has a seat, its stream moves there; seat 0 is none.
type viewsEvent struct {
	N    int
	Seat *int
}

var viewsCatalog = eventstore.NewCatalog(eventstore.TypeOf[viewsEvent]("views.happened"))

type viewsLine struct {
	Count int
	Note  string
	Ratio float64
	At    time.Time
}

type viewsGroup struct {
	Counts map[int]int `json:",omitempty"`
	Tags   []int       `json:",omitempty"`
}

// viewsState has the fields of all traits. Digest records what the folds have observed, and in which order.
type viewsState struct {
	Digest, Seat int
	Held         map[string]int
	Lines, Open  []viewsLine
	Current      *viewsLine
	Groups       map[int]viewsGroup
	Left, Right  map[int]int
	Due          map[int]time.Time
	Seen, Local  time.Time
	Price        decimaltest.Decimal
}

func (s *viewsState) observe(n int) { s.Digest = (31*s.Digest + n) % 1_000_003 }

// viewsTrait is one habit of a fold.
type viewsTrait struct {
	apply func(s *viewsState, n int)
	// lossy is set if the fold depends on a detail that no row keeps.
	lossy bool
}

var viewsZone = time.FixedZone("east", 3600)

var viewsTraits = map[string]viewsTrait{
	"growing map": {apply: func(s *viewsState, n int) {
		if s.Held == nil {
			s.Held = map[string]int{}
		}
		s.Held[strconv.Itoa(n)]++
		delete(s.Held, strconv.Itoa(n/7))
	}},
	"growing list": {apply: func(s *viewsState, n int) {
		s.Lines = append(s.Lines, viewsLine{At: time.Unix(int64(n), 1).UTC()})
		s.Lines[n%len(s.Lines)].Count++
	}},
	"nanoseconds": {apply: func(s *viewsState, n int) {
		s.observe(s.Seen.Nanosecond())
		s.Seen = time.Unix(1, int64(7*n)).UTC()
	}},
	"empty collections": {apply: func(s *viewsState, n int) {
		if s.Groups == nil {
			s.Groups = map[int]viewsGroup{}
		}
		if group := s.Groups[n%3]; group.Counts == nil || group.Tags == nil {
			s.Groups[n%3] = viewsGroup{map[int]int{}, []int{}}
		} else {
			group.Counts[n%5]++
		}
	}},
	"pointer into a list": {lossy: true, apply: func(s *viewsState, n int) {
		if s.Current != nil {
			s.Current.Count++
		}
		s.Open = append(s.Open[max(len(s.Open)-2, 0):], viewsLine{Count: n})
		s.Current = &s.Open[len(s.Open)-1]
	}},
	"shared map": {lossy: true, apply: func(s *viewsState, n int) {
		if s.Left == nil {
			s.Left = map[int]int{}
			s.Right = s.Left
		}
		s.Left[n%3]++
	}},
	"zone in a column": {lossy: true, apply: func(s *viewsState, n int) {
		s.observe(s.Local.Hour())
		s.Local = time.Unix(int64(n), 0).In(viewsZone)
	}},
	"zone in a growing map": {lossy: true, apply: func(s *viewsState, n int) {
		if s.Due == nil {
			s.Due = map[int]time.Time{}
		}
		if s.Due[len(s.Due)-1].Location() == viewsZone {
			s.observe(1)
		}
		s.Due[len(s.Due)] = time.Unix(int64(n), 0).In(viewsZone)
	}},
	"scale": {lossy: true, apply: func(s *viewsState, n int) {
		s.observe(-int(s.Price.Exponent()))
		s.Price = decimaltest.New(int64(10*n), -2)
	}},
}

// viewsUnstorable has values that no row can hold, by the field that the error must name.
var viewsUnstorable = []struct {
	field string
	line  viewsLine
}{
	{"Ratio", viewsLine{Ratio: math.NaN()}},
	{"At", viewsLine{At: time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC)}},
}

// viewsKind says how a view finds its rows.
type viewsKind int

const (
	viewsOfState  viewsKind = iota
	viewsByStream           // ordinary folds
	viewsShared             // each event changes two rows, which all streams share
)

// viewsSpec is a generated view.
type viewsSpec struct {
	Name                    string
	Kind                    viewsKind
	Traits                  []string
	Inline, Deletes, Unique bool
	IgnoreDetails           bool
	Segments                int
}

// viewsProgram is a generated App.
type viewsProgram struct {
	Tenants   bool
	BatchSize int
	Views     []viewsSpec
	// InCallerTx gives each stream of a transaction an append of its own.
	InCallerTx bool
	// Import, if set, stores the first append with App.Import.
	Import *viewsImport

	ViewInterval time.Duration
}

// viewsImport has the options of an import that can affect a view.
type viewsImport struct{ RunEffects, LeaveOutChanged bool }

// viewsDrawProgram deals all traits to the state views, and again to the others.
func viewsDrawProgram(t *rapid.T) viewsProgram {
	p := viewsProgram{Tenants: rapid.Bool().Draw(t, "tenants"), BatchSize: rapid.SampledFrom([]int{0, 1, 7, 40}).Draw(t, "batch size")}
	p.ViewInterval = drawViewInterval(t)
	traits := rapid.Permutation(slices.Sorted(maps.Keys(viewsTraits))).Draw(t, "traits")
	var kept, lossy []string
	for _, name := range traits {
		if !viewsTraits[name].lossy {
			kept = append(kept, name)
		} else {
			lossy = append(lossy, name)
		}
	}
	cut := rapid.IntRange(1, len(lossy)-1).Draw(t, "cut")
	p.Views = []viewsSpec{
		{Kind: viewsOfState, Traits: kept, IgnoreDetails: rapid.Bool().Draw(t, "ignore details")},
		{Kind: viewsOfState, Traits: lossy[:cut]},
		{Kind: viewsOfState, Traits: slices.Concat(lossy[cut:], kept[:cut-1])},
		{Kind: viewsByStream, Traits: traits[:2*cut]},
		{Kind: viewsShared, Traits: traits[2*cut:]},
	}
	for i := range p.Views {
		v := &p.Views[i]
		v.Name = fmt.Sprint("generated", i)
		v.Inline = rapid.Bool().Draw(t, "inline")
		v.Deletes = rapid.Bool().Draw(t, "deletes")
		v.Unique = v.Kind != viewsShared && rapid.Bool().Draw(t, "unique index")
		if !v.Inline && !v.Unique && v.Kind != viewsShared {
			v.Segments = rapid.IntRange(1, 3).Draw(t, "segments")
		}
	}
	return p
}

// useCallerTx sets InCallerTx. An inline view must satisfy its unique index after each append, so it then has none.
func (p *viewsProgram) useCallerTx() {
	p.InCallerTx = true
	for i := range p.Views {
		v := &p.Views[i]
		v.Unique = v.Unique && !v.Inline
	}
}

func (v viewsSpec) evolve(s viewsState, e viewsEvent) viewsState {
	s.observe(e.N)
	if e.Seat != nil {
		s.Seat = *e.Seat
	}
	for _, name := range v.Traits {
		viewsTraits[name].apply(&s, e.N)
	}
	return s
}

func (v viewsSpec) gone(s viewsState) bool { return v.Deletes && s.Digest%41 == 0 }

func (v viewsSpec) keys(id string, e viewsEvent) []string {
	if v.Kind == viewsShared {
		return []string{"all", strconv.Itoa(e.N % 3)}
	}
	return []string{id}
}

func (v viewsSpec) aggregate() *aggregate.Type[viewsState, viewsEvent] {
	return aggregate.Define("thing", v.evolve, viewsCatalog)
}

func (v viewsSpec) view() projection.View[string, viewsState] {
	type event = projection.Event[viewsEvent]
	view := projection.View[string, viewsState]{Name: v.Name, Version: 1, Events: viewsCatalog, Inline: v.Inline, Segments: v.Segments, Gone: v.gone}
	switch v.Kind {
	case viewsOfState:
		view.Folds, view.IgnoreDetails = projection.StateOf(v.aggregate()), v.IgnoreDetails
	case viewsByStream:
		view.Folds = append(view.Folds, projection.Of(v.evolve))
	case viewsShared:
		view.Folds = append(view.Folds, projection.OnEach(
			func(e event) []string { return v.keys(e.Stream.ID, e.Payload) },
			func(_ string, s viewsState, e event) viewsState { return v.evolve(s, e.Payload) }))
	}
	return view
}

const viewsStreams = 4

// viewsAppend has the events of one transaction, by stream.
type viewsAppend [viewsStreams][]viewsEvent

// viewsDrawAppends returns transactions that each deal the seats anew, so that seats pass along chains and in circles.
// One transaction is long enough for a row to become large.
func viewsDrawAppends(t *rapid.T) []viewsAppend {
	appends := make([]viewsAppend, rapid.IntRange(4, 8).Draw(t, "appends"))
	long := rapid.IntRange(0, len(appends)-1).Draw(t, "long append")
	n := rapid.IntRange(0, 1000).Draw(t, "first number")
	for i := range appends {
		for stream, seat := range rapid.Permutation([]int{0, 1, 2, 3}).Draw(t, "seats") {
			count := rapid.IntRange(1, 4).Draw(t, "events")
			if i == long && stream == 0 {
				count += 90
			}
			for range count {
				n = (n + 389) % 1009
				appends[i][stream] = append(appends[i][stream], viewsEvent{N: n, Seat: &seat})
			}
		}
	}
	return appends
}
