package ability_test

import (
	"context"
	"errors"
	"iter"
	"reflect"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/command/chain"
	"github.com/daybook-go/daybook/internal/ctxvalue/stage"
)

type appendFunc func(context.Context, ...eventstore.Write) (eventstore.AppendResult, error)

func (f appendFunc) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	return f(ctx, writes...)
}

type observer struct {
	eventstore.Store
	onAppend appendFunc
}

func (o *observer) ObservedStore() eventstore.StreamReader { return o.Store }

func (o *observer) Append(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
	return o.onAppend(ctx, writes...)
}

type secondObserver struct{ *observer }

func (o secondObserver) ObservedStore() eventstore.StreamReader { return o.observer }

// forwarder embeds nothing.
type forwarder struct{ next eventstore.StreamReader }

func (f forwarder) ReadStream(ctx context.Context, id eventstore.StreamID, r eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	return f.next.ReadStream(ctx, id, r)
}

func TestEveryAbilityThatIsOffHasAReason(t *testing.T) {
	t.Parallel()
	checked := 0
	for field, value := range reflect.ValueOf(ability.Of(forwarder{})).Elem().Fields() {
		if !strings.HasPrefix(field.Type.Name(), "Optional[") {
			continue
		}
		checked++
		if off := value.FieldByName("Off").Interface().(ability.Reason); off.Cause == "" || off.Remedy == "" {
			t.Errorf("%s has the reason %+v: give it a cause and a remedy in reasons.go", field.Name, off)
		}
	}
	if checked == 0 {
		t.Error("Set has no optional field")
	}
}

func TestOnlyADeclaredWrapperKeepsTheAbilities(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	//lint:ignore SA1019 Abilities is deprecated only for applications.
	store.Abilities().Cache = ability.On(1)
	cycle := &observer{}
	cycle.Store = cycle
	type abilities struct{ cache, tags, foundAtOnce bool }
	for name, test := range map[string]struct {
		store eventstore.StreamReader
		want  abilities
	}{
		"no wrapper":                   {store, abilities{cache: true, tags: true}},
		"observer":                     {&observer{Store: store}, abilities{cache: true, tags: true}},
		"two observers":                {secondObserver{&observer{Store: store}}, abilities{cache: true, tags: true}},
		"embeds the interface":         {struct{ eventstore.Store }{store}, abilities{foundAtOnce: true}},
		"embeds the store":             {struct{ *memory.Store }{store}, abilities{tags: true, foundAtOnce: true}},
		"embeds an observer":           {struct{ *observer }{&observer{Store: store}}, abilities{foundAtOnce: true}},
		"embeds an observer's value":   {&struct{ observer }{observer{Store: store}}, abilities{foundAtOnce: true}},
		"observes an undeclared one":   {&observer{Store: struct{ eventstore.Store }{store}}, abilities{foundAtOnce: true}},
		"embeds two observers":         {struct{ *observer }{&observer{Store: &observer{Store: store}}}, abilities{foundAtOnce: true}},
		"embeds nothing":               {forwarder{store}, abilities{}},
		"embeds a store that is nil":   {struct{ *memory.Store }{}, abilities{tags: true}},
		"observes a store that is nil": {&observer{}, abilities{}},
		"observes itself":              {cycle, abilities{}},
	} {
		set := ability.Of(test.store)
		got := abilities{cache: set.Cache.IsOn(), tags: set.Tags.IsOn()}
		//lint:ignore SA1019 Abilities is deprecated only for applications.
		set.FindHidden(func(hidden *ability.Set) { got.foundAtOnce = hidden == store.Abilities() })
		if got != test.want {
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		}
	}
}

func TestObserverInheritsNoAbilityThatBypassesIt(t *testing.T) {
	t.Parallel()
	set := ability.Of(&observer{Store: struct{ *memory.Store }{memory.New(memory.Config{})}})
	if set.Keys.IsOn() || set.Locks.IsOn() {
		t.Errorf("keys are on: %t, locks: %t; want neither", set.Keys.IsOn(), set.Locks.IsOn())
	}
}

func TestOwnStoreIsResolvedWithoutAllocating(t *testing.T) {
	store := memory.New(memory.Config{})
	if n := testing.AllocsPerRun(100, func() { ability.Of(store) }); n != 0 {
		t.Errorf("got %v allocations, want none", n)
	}
}

func oneEvent(id string) eventstore.Write {
	event := eventstore.EventData{ID: uuid.New(), Type: "noted", ContentType: "application/json", Data: []byte("{}")}
	return eventstore.Write{Stream: eventstore.NewStreamID("note", id), Expected: eventstore.AnyVersion, Events: []eventstore.EventData{event}}
}

// The append may rest on uncommitted events, so only its target may store it, whatever the wrapper does.
func TestDetourReachesItsTargetAtMostOnce(t *testing.T) {
	t.Parallel()
	type forward func(context.Context) error
	errOwn := errors.New("over the limit")
	store := memory.New(memory.Config{})
	for name, test := range map[string]struct {
		wrapper   func(context.Context, forward) error
		targetErr error
		calls     int
		want      string // in the error
	}{
		"forwards":             {calls: 1, wrapper: func(ctx context.Context, f forward) error { return f(ctx) }},
		"replaces the context": {calls: 1, wrapper: func(_ context.Context, f forward) error { return f(context.Background()) }},
		"retries": {calls: 1, targetErr: &chain.Rejection{}, want: "could not share",
			wrapper: func(ctx context.Context, f forward) error { return errors.Join(f(ctx), f(ctx)) }},
		"hides the error": {calls: 1, targetErr: stage.ErrDeferred, want: "left to a dispatcher",
			wrapper: func(ctx context.Context, f forward) error {
				if err := f(ctx); !errors.Is(err, eventstore.ErrConflict) {
					t.Errorf("the wrapper got %v, want a conflict", err)
				}
				return nil
			}},
		"appends its own event first": {calls: 1, wrapper: func(ctx context.Context, f forward) error {
			if result, err := store.Append(ctx, oneEvent("audit")); len(result.Versions) != 1 {
				t.Errorf("the wrapper's own append: got %+v, %v", result, err)
			}
			return f(ctx)
		}},
		"refuses": {want: errOwn.Error(), wrapper: func(context.Context, forward) error { return errOwn }},
		"drops":   {want: "has not passed an append on", wrapper: func(context.Context, forward) error { return nil }},
	} {
		wrapper := &observer{Store: store, onAppend: func(ctx context.Context, writes ...eventstore.Write) (eventstore.AppendResult, error) {
			return eventstore.AppendResult{}, test.wrapper(ctx, func(ctx context.Context) error {
				_, err := store.Append(ctx, writes...)
				return err
			})
		}}
		calls := 0
		target := appendFunc(func(context.Context, ...eventstore.Write) (eventstore.AppendResult, error) {
			calls++
			return eventstore.AppendResult{}, test.targetErr
		})
		write := oneEvent("diverted")
		_, err := ability.Of(wrapper).Via(target).Append(t.Context(), write)
		if calls != test.calls || (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("a wrapper that %s: got %d calls and %v, want %d and %q", name, calls, err, test.calls, test.want)
		}
		for e := range store.ReadStream(t.Context(), write.Stream, eventstore.Range{}) {
			t.Errorf("a wrapper that %s: the store has appended event %s itself", name, e.ID)
		}
		//lint:ignore SA1019 Abilities is deprecated only for applications.
		if store.Abilities().Detour([]eventstore.Write{write}) != nil {
			t.Errorf("a wrapper that %s: the detour outlives its append", name)
		}
	}
}
