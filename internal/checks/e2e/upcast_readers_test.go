package e2e_test

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/projectiontest"
	"github.com/daybook-go/daybook/snapshot"
)

func TestAnUpcasterInvalidatesSnapshots(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{})
	snapshots := aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(1))
	appendTab(t, store, "1", encodeTab(t, oldTabEvents, chargedV1{5}))
	livetest.Check(t, aggregate.NewRepository(store, tabType(oldTabEvents), snapshots).Snapshots().Rebuild(t.Context(), "1"))

	plain := roundtrip.Fingerprint(reflect.TypeFor[tab](), eventstore.Msgpack.ContentType(), 0)
	if stored, _, err := store.Snapshots().Load(t.Context(), eventstore.NewStreamID("tab", "1"), plain, 0); err != nil || stored.Version != 1 {
		t.Errorf("a catalog without upcasters changed the fingerprint: %+v, %v", stored, err)
	}
	got, err := aggregate.NewRepository(store, tabType(newTabEvents), snapshots).Load(t.Context(), "1")
	livetest.Check(t, err)
	wantTab(t, "the new code", got.State, tabOf(charged{500}))
}

func TestUnaffectedChecksEveryPartOfASplit(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		concurrent any
		decisions  int
	}{{chargedV1{1}, 1}, {remarked{}, 1}, {billed{[]int{1}}, 1}, {billed{[]int{1, 2}}, 2}} {
		store, decisions := memory.New(memory.Config{}), 0
		tabs := aggregate.NewRepository(store, tabType(newTabEvents, aggregate.Unaffected(chargedType, chargedType)))
		result, err := tabs.Handle(t.Context(), "1", func(tab) ([]any, error) {
			if decisions++; decisions == 1 {
				appendTab(t, store, "1", encodeTab(t, oldTabEvents, c.concurrent))
			}
			return []any{charged{7}}, nil
		})
		if err != nil || result.Version != 2 || decisions != c.decisions {
			t.Errorf("after %#v: version %d, %d decisions, want %d: %v", c.concurrent, result.Version, decisions, c.decisions, err)
		}
	}
}

func TestACommandOnNewerEventsCanBeSentAgain(t *testing.T) {
	t.Parallel()
	store, key := memory.New(memory.Config{}), aggregate.WithIdempotencyKey("k", aggregate.ForRequest(nil))
	old, next := aggregate.NewRepository(store, tabType(oldTabEvents)), aggregate.NewRepository(store, tabType(newTabEvents))
	charge := func(tab) ([]any, error) { return []any{charged{1}}, nil }
	_, err := next.Handle(t.Context(), "1", charge)
	livetest.Check(t, err)
	for _, id := range []string{"1", "2"} { // the newer event is first in the command's own stream, then in a stream that the decision loads
		_, err = old.Handle(t.Context(), id, func(tab) ([]any, error) {
			_, err := old.Load(t.Context(), "1")
			return nil, err
		}, key)
		if !errors.Is(err, eventstore.ErrNewerVersion) || !aggregate.IsTransient(err) {
			t.Errorf("old code on tab %s: got %v, want a transient ErrNewerVersion", id, err)
		}
	}
	if result, err := next.Handle(t.Context(), "2", charge, key); err != nil || result.Repeated {
		t.Errorf("new code: got %+v, %v, want a first execution", result, err)
	}
}

func TestAnUnknownEventTypeIsNotARefusal(t *testing.T) {
	t.Parallel()
	store, key := memory.New(memory.Config{}), aggregate.WithIdempotencyKey("k", aggregate.ForRequest(nil))
	added := eventstore.NewCatalog(tippedType)
	appendTab(t, store, "1", encodeTab(t, added, tipped{1}))
	handle := func(events *eventstore.Catalog) error {
		tabs := aggregate.NewRepository(store, tabType(events))
		_, err := tabs.Handle(t.Context(), "2", func(tab) ([]any, error) {
			_, err := tabs.Load(t.Context(), "1")
			return nil, err
		}, key)
		return err
	}
	if err := handle(oldTabEvents); !errors.Is(err, eventstore.ErrUnknownType) || !aggregate.IsTransient(err) {
		t.Errorf("old code: got %v, want a transient ErrUnknownType", err)
	}
	livetest.Check(t, handle(added))
}

func TestOverwrittenMetadataKeepsARenameVisible(t *testing.T) {
	t.Parallel()
	events := encodeTab(t, newTabEvents, charged{1})
	events[0].Metadata = eventstore.Metadata{Actor: "ann", Headers: map[string]string{"a": "b"}}
	for _, store := range []eventstore.Store{memory.New(memory.Config{}), livetest.Store(t, pgtest.New(t), pgstore.Config{})} {
		appendTab(t, store, "1", events)
		var got eventstore.EventData
		for e, err := range store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{Types: []string{"tab.ordered"}}) {
			livetest.Check(t, err)
			got = e.EventData
		}
		if got.Metadata.Actor != "ann" || got.Metadata.Headers["a"] != "b" || got.Replaces != "" || len(events[0].Metadata.Headers) != 1 {
			t.Errorf("%T: appended %+v, read %+v", store, events[0], got)
		}
	}
}

func TestGoneIsCalledAfterEachPartOfASplit(t *testing.T) {
	t.Parallel()
	view := tabView("tabs", newTabEvents, tabFold[charged](), tabFold[tipped]())
	view.Gone = func(s tab) bool { return s == tabOf(charged{1}) }
	rows := projectiontest.Fold(t, view, projectiontest.In("tab-1", encodeTab(t, oldTabEvents, billed{[]int{1, 2}})[0]))
	wantTab(t, "the view", rows["1"], tabOf(tipped{2}))
}

func TestTypeFiltersSelectReplacingEvents(t *testing.T) {
	t.Parallel()
	stream, events := eventstore.NewStreamID("tab", "1"), encodeTab(t, newTabEvents, charged{1}, tipped{2})
	events = append(events, eventstore.EventData{Type: "tab.copied", Metadata: events[0].Metadata})
	inMemory, store := memory.New(memory.Config{}), livetest.Store(t, pgtest.New(t), pgstore.Config{})
	appendTab(t, inMemory, "1", events)
	appendTab(t, store, "1", events)
	for name, want := range map[string][]string{
		"tab.ordered": {"tab.charged"}, "tab.billed": {"tab.charged", "tab.tipped"}, "tab.tipped": {"tab.tipped"}, "tab.order": nil,
	} {
		f, got := eventstore.Filter{Types: []string{name}}, map[string][]string{}
		for e, err := range inMemory.ReadAll(t.Context(), eventstore.Position{}, f) {
			livetest.Check(t, err)
			got["memory"] = append(got["memory"], e.Type)
		}
		partition := 0
		for e, err := range store.ReadAll(t.Context(), eventstore.Position{}, f) {
			livetest.Check(t, err)
			got["log"], partition = append(got["log"], e.Type), e.Partition
		}
		page, err := store.Log().ReadSequence(t.Context(), partition, stream.String(), eventstore.Position{}, eventstore.Position{}, f, 10)
		livetest.Check(t, err)
		for _, e := range page.Events {
			got["sequence"] = append(got["sequence"], e.Type)
		}
		for _, e := range events {
			if (eventstore.Route{Types: f.Types}).Accepts(stream, e) {
				got["route"] = append(got["route"], e.Type)
			}
		}
		for _, reader := range []string{"memory", "log", "sequence", "route"} {
			if !slices.Equal(got[reader], want) {
				t.Errorf("%s: %q selects %q, want %q", reader, name, got[reader], want)
			}
		}
	}
}

func TestASplitFailsAndIsRedrivenAsAWhole(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	app := daybooktest.Start(t, daybook.Config{Projections: projection.Config{Attempts: 1}}, func(app *daybook.App) {
		app.Project(tabHandlers("handlers", newTabEvents))
	})
	livetest.Exec(t, app.Pool, createTabLines)
	livetest.Exec(t, app.Pool, "ALTER TABLE lines ADD CONSTRAINT no_tips CHECK (line NOT LIKE '%tipped%')")
	appendTab(t, app.Store(), "1", encodeTab(t, oldTabEvents, billed{[]int{1}}, billed{[]int{2, 3}}, chargedV1{4}))
	livetest.Until(t, app.Pool, "the second bill is parked", "SELECT count(*) = 1 FROM daybook.letters WHERE state = 'parked'")
	wantTab(t, "the handlers", tab{livetest.QueryValue[string](t, app.Pool, selectTabLines, "handlers", "1")}, tab{}) // its commit waits with it

	livetest.Exec(t, app.Pool, "ALTER TABLE lines DROP CONSTRAINT no_tips")
	letters, err := letteradmin.New(app.Pool, deadletter.Config{})
	livetest.Check(t, err)
	_, err = letters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "handlers"}), deadletter.Options{Actor: "test", Reason: "fixed"})
	livetest.Check(t, err)
	livetest.Until(t, app.Pool, "each part is applied once", "SELECT ("+selectTabLines+") = $3",
		"handlers", "1", tabOf(charged{1}, charged{2}, tipped{3}, charged{400}).Lines)
}
