package projectiontest_test

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
)

type (
	typedIn struct{ Text string }
	signed  struct{ Name string }
)

var (
	typing  = eventstore.NewCatalog(eventstore.TypeOf[typedIn]("typed"))
	signing = eventstore.NewCatalog(eventstore.TypeOf[signed]("signed"))
	letters = aggregate.Define("letter", func(s string, e typedIn) string { return s + e.Text }, typing)
	memos   = aggregate.Define("memo", func(s string, e typedIn) string { return s + strings.ToUpper(e.Text) }, typing)
	deeds   = aggregate.Define("deed", func(n int, _ signed) int { return n + 1 }, signing)
)

func sign(s string, e projection.Event[signed]) string { return s + e.Payload.Name }

func viewOfFolds[S any](events *eventstore.Catalog, folds ...[]projection.Fold[string, S]) projection.View[string, S] {
	return projection.View[string, S]{Name: "texts", Version: 1, Events: events, Folds: slices.Concat(folds...)}
}

func TestStateViewCombinesFolds(t *testing.T) {
	t.Parallel()
	signature, err := signing.Encode(signed{"s"})
	if err != nil {
		t.Fatal(err)
	}
	events := []projectiontest.Events{
		projectiontest.In("letter-1", typedIn{"a"}), projectiontest.In("memo-1", typedIn{"b"}), projectiontest.In("deed-1", signature),
	}
	undecodable := projectiontest.In("other-1", eventstore.EventData{Type: "typed", Data: []byte("{")})
	mark := projection.On(projection.ByStream, func(s string, _ projection.Event[typedIn]) string { return s + "." })
	state := projection.StateOf(letters)
	for name, c := range map[string]struct {
		view        projection.View[string, string]
		row, merged string
		decodesAll  bool
	}{
		"alone":            {view: viewOfFolds(nil, state), row: "a"},
		"with Events":      {view: viewOfFolds(eventstore.Join(typing, signing), state), row: "a"},
		"a shared catalog": {view: viewOfFolds(nil, state, projection.StateOf(memos)), row: "aB", merged: "letter memo"},
		"two catalogs":     {view: viewOfFolds(nil, state, projection.OnAll(deeds, sign)), row: "as", merged: "deed letter"},
		"another event":    {view: viewOfFolds(signing, append(state, projection.On(projection.ByStream, sign))), row: "as", merged: "deed letter"},
		"the same event":   {view: viewOfFolds(nil, append(state, mark)), row: "a..", merged: "letter memo", decodesAll: true},
	} {
		t.Run(name, func(t *testing.T) {
			c.view.SharedIDs = c.merged != ""
			given := slices.Clone(events)
			if !c.decodesAll {
				given = append(given, undecodable)
			}
			if got := projectiontest.Fold(t, c.view, given...); !maps.Equal(got, map[string]string{"1": c.row}) {
				t.Errorf("the rows are %q, want only %q", got, c.row)
			}
			subject, err := projector.Inspect(c.view)
			merged := subject.Keys.Merged(viewcheck.Sources{"typed": {"letter", "memo"}, "signed": {"deed"}})
			if err != nil || strings.Join(merged, " ") != c.merged {
				t.Errorf("the merged categories are %q (error %v), want %q", merged, err, c.merged)
			}
		})
	}
}

func viewOfState[S any](S) projection.Definition {
	return viewOfFolds(nil, projection.StateOf(aggregate.Define("letter", func(s S, _ typedIn) S { return s }, typing)))
}

func TestStateViewRefusesInvalidDefinitions(t *testing.T) {
	t.Parallel()
	type (
		private  struct{ Public, secret int }
		noColumn struct {
			Cache int `db:"-"`
		}
		noJSON struct {
			Public int
			Cache  int `json:"-"`
		}
		taken struct {
			At   time.Time
			Rest int `db:"at$ns"`
		}
	)
	const onAll = "projection.OnAll"
	for name, c := range map[string]struct {
		view          projection.Definition
		cause, remedy string
	}{
		"unexported":        {viewOfState(private{secret: 1}), "secret", onAll},
		"nested unexported": {viewOfState([]private{}), "secret", onAll},
		"skipped column":    {viewOfState(noColumn{}), "Cache", onAll},
		"skipped in JSON":   {viewOfState([]noJSON{}), "Cache", onAll},
		"pointer":           {viewOfState(&typedIn{}), "is a pointer", onAll},
		"taken column":      {viewOfState(taken{}), "at$ns", "db tag"},
		"nil type":          {viewOfFolds(nil, projection.StateOf[string, any](nil)), "Folds[0]", "aggregate.Define"},
		"zero type":         {viewOfFolds(nil, projection.StateOf(&aggregate.Type[string, any]{})), "Folds[0]", "aggregate.Define"},
		"nil fold":          {viewOfFolds(nil, projection.OnAll[string](deeds, nil)), "Folds[0]", "a function"},
		"other catalog":     {viewOfFolds(eventstore.NewCatalog(eventstore.TypeOf[signed]("typed")), projection.StateOf(letters)), "disagree", "its own name"},
	} {
		_, err := projector.Inspect(c.view)
		if err == nil || !strings.Contains(err.Error(), c.cause) || !strings.Contains(err.Error(), c.remedy) {
			t.Errorf("%s: got the error %v, want one with %q and %q", name, err, c.cause, c.remedy)
		}
	}
}
