package projection

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// StateOf returns the folds of a [View] whose rows are the states of the aggregates of type t, keyed by their IDs:
//
//	var Orders = projection.View[string, Order]{Name: "orders", Version: 1, Folds: projection.StateOf(OrderType)}
//
// It is [OnAll] with the type's evolve function, so raise the view's Version when that function changes. The table must
// be able to store the whole state. For a state with unexported fields, use OnAll and another row type.
func StateOf[S, E any](t *aggregate.Type[S, E]) []Fold[string, S] {
	return aggregateFolds[S](t, t == nil, true, func(d *decoded, _, state any) {
		s := state.(*S)
		*s = t.Fold(*s, d.payload.(E))
	})
}

// OnAll returns the folds of a [View] with one row per aggregate of type t, keyed as by [ByStream]. fold receives every
// event of the aggregate. Streams of other categories are skipped, even if they have the same event types. The view
// needs no Events for these folds, and may have further folds.
//
// Such a view keeps the nanoseconds of a time column, in a second column with the suffix "$ns", and the empty
// lists and maps that omitempty would drop. If the view has only the folds of one aggregate type, they see the
// state that a load would pass them. Once a row has lost a detail of it, such as a time zone, the view therefore reads the
// earlier events of each stream that it continues; see [View.IgnoreDetails].
func OnAll[R, S, E any](t *aggregate.Type[S, E], fold func(R, Event[E]) R) []Fold[string, R] {
	return aggregateFolds[R](t, t == nil || fold == nil, false, func(d *decoded, _, state any) {
		r := state.(*R)
		*r = fold(*r, typed[E](d))
	})
}

func aggregateFolds[R any](t aggregateType, hasNil, isState bool, apply func(*decoded, any, any)) []Fold[string, R] {
	untyped := newAggregateFolds(t, hasNil, isState, apply)
	folds := make([]Fold[string, R], len(untyped))
	for i, f := range untyped {
		folds[i].untyped = f
	}
	return folds
}

// aggregateType is an [aggregate.Type] of any state and events.
type aggregateType interface {
	Category() string
	Catalog() *eventstore.Catalog
}

var errNilAggregate = errors.New("StateOf or OnAll was given nil: pass the result of aggregate.Define, and to OnAll a function; " +
	"a variable that init or main assigns is still nil when package variables are initialized")

// newAggregateFolds returns one fold for each event type of t.
func newAggregateFolds(t aggregateType, hasNil, isState bool, apply func(*decoded, any, any)) (folds []*untypedFold) {
	if hasNil || t.Catalog() == nil {
		return []*untypedFold{{err: errNilAggregate}}
	}
	needs := wholeEvent
	if isState {
		needs = 0
	}
	for _, name := range t.Catalog().Types() {
		event, _ := inner.Of(t.Catalog()).GoType(name)
		folds = append(folds, &untypedFold{
			event: event, kind: viewcheck.StreamID, key: storeStreamID, apply: apply, needs: needs,
			category: t.Category(), catalog: t.Catalog(), isState: isState,
		})
	}
	return folds
}

func storeStreamID(d *decoded, into any) { *into.(*string) = d.event.Stream.ID }

// followsAggregate reports whether a fold comes from [StateOf] or [OnAll].
func (v *untypedView) followsAggregate() bool {
	return slices.ContainsFunc(v.folds, func(f *untypedFold) bool { return f != nil && f.category != "" })
}

// holdsState reports whether a fold comes from [StateOf].
func (v *untypedView) holdsState() bool {
	return slices.ContainsFunc(v.folds, func(f *untypedFold) bool { return f != nil && f.isState })
}

// catalog implements [View.Catalog].
func (v *untypedView) catalog() *eventstore.Catalog {
	catalog, _ := v.joinCatalogs() // compile reports the error
	return catalog
}

// joinCatalogs returns Events together with the catalogs of the folds' aggregates. It returns nil if there are none.
func (v *untypedView) joinCatalogs() (_ *eventstore.Catalog, err error) {
	var all []*eventstore.Catalog
	if v.events != nil {
		all = append(all, v.events)
	}
	for _, f := range v.folds {
		if f != nil && f.catalog != nil && !slices.Contains(all, f.catalog) {
			all = append(all, f.catalog)
		}
	}
	switch len(all) {
	case 0:
		return nil, nil
	case 1:
		return all[0], nil
	}
	defer func() {
		if conflict := recover(); conflict != nil {
			err = fmt.Errorf("field Folds: the catalogs of its aggregates and of Events disagree: %v", conflict)
		}
	}()
	return eventstore.Join(all...), nil
}

// explainState adds the remedy for a view of [StateOf] to an error in the type of its rows.
func (v *untypedView) explainState(err error) error {
	if err == nil || !v.holdsState() {
		return err
	}
	return fmt.Errorf("%w; StateOf stores the whole state: to leave %s as it is, use projection.OnAll with another row type", err, v.stateType())
}

// explainValue names the field and the remedy for a view of [StateOf], which has no fold of its own, if column cannot hold
// its part of state.
func (v *untypedView) explainValue(err error, column *mapping.Column, state reflect.Value) error {
	if !v.holdsState() {
		return err
	}
	if column.ExceedsSearch(state) {
		return fmt.Errorf("%w; the fold of StateOf is the aggregate's evolve function, and projection.OnAll takes another", err)
	}
	return fmt.Errorf("projection: column %q cannot hold %s: %w: replace the value in the aggregate's evolve function, "+
		"or in a fold for projection.OnAll instead of StateOf", column.Name, column.Locate(state), wire.Problem(err))
}

// categoryFilter selects the events that a view decodes. Another category may use the same type names for other payloads.
type categoryFilter struct {
	categories []string // of the folds of aggregates; without any, all events pass
	anywhere   []string // the stored types of the other folds
}

func newCategoryFilter(folds []*untypedFold, catalog *eventstore.Catalog) (filter categoryFilter) {
	var names []string
	for _, f := range folds {
		if f.category == "" {
			name, _ := inner.Of(catalog).TypeName(f.event)
			names = append(names, name)
		} else if !slices.Contains(filter.categories, f.category) {
			filter.categories = append(filter.categories, f.category)
		}
	}
	if len(names) > 0 {
		filter.anywhere = catalog.StoredTypes(names...)
	}
	return filter
}

func (f *categoryFilter) passes(e *eventstore.RecordedEvent) bool {
	if len(f.categories) == 0 || slices.Contains(f.categories, e.Stream.Category) {
		return true
	}
	return len(f.anywhere) > 0 && upcast.Selects(f.anywhere, e.Type, e.Metadata.Headers)
}
