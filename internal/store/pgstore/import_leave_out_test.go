package pgstore_test

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestImportLeavesOutChangedStreams(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}}})
	id := func(name string) eventstore.StreamID { return eventstore.NewStreamID("order", name) }
	history := func(name string, types ...string) (events []eventstore.RecordedEvent) {
		for i, typ := range types {
			e := eventstore.RecordedEvent{EventData: eventWithID(typ), Stream: id(name), Version: eventstore.Version(i + 1), RecordedAt: time.Unix(1e9, 0)}
			e.Type, e.ContentType = typ, "text/plain"
			events = append(events, e)
		}
		return events
	}
	opened, continued := history("opened", "x", "period", "close"), history("continued", "x", "x", "x")
	closed, outlived, free := history("closed", "x", "x"), history("outlived", "close"), history("free", "x", "close")
	mustImport(t, store, slices.Concat(continued[:1], closed[:1], outlived), pgstore.ImportConfig{}, 0)
	closing := &postgres.ImportLifecycle{Closes: func(eventstore.RecordedEvent) bool { return true }}
	mustImport(t, store, closed[:1], pgstore.ImportConfig{Lifecycle: closing}, 1)
	for _, name := range []string{"opened", "continued", "outlived"} {
		mustAppend(t, store, eventstore.To(id(name), eventstore.AnyVersion, newEvent("traffic")))
	}
	cfg := pgstore.ImportConfig{Publish: true, Lifecycle: &postgres.ImportLifecycle{
		Closes:       func(e eventstore.RecordedEvent) bool { return e.Type == "close" },
		StartsPeriod: func(e eventstore.RecordedEvent) bool { return e.Type == "period" },
	}}
	for want, events := range map[error][]eventstore.RecordedEvent{eventstore.ErrConflict: opened, eventstore.ErrStreamClosed: closed, eventstore.ErrInvalid: outlived} {
		if _, err := store.Import(t.Context(), importSource(events, nil), cfg); !errors.Is(err, want) {
			t.Errorf("by default: got %v, want %v", err, want)
		}
	}

	left := new(postgres.ImportLeftOut)
	cfg.LeaveOutChanged = left
	first, err := store.Import(t.Context(), importSource(slices.Concat(opened[:1], free[:1], continued[:2], closed, outlived), nil), cfg)
	// The rest of opened and of continued would follow the versions that traffic has stored.
	second, secondErr := store.Import(t.Context(), importSource(slices.Concat(opened[1:], continued[2:], free[1:]), nil), cfg)
	if err != nil || secondErr != nil || first != (postgres.ImportResult{Imported: 1, Skipped: 2}) || second != (postgres.ImportResult{Imported: 1}) {
		t.Fatalf("import: %+v, %v, and then %+v, %v", first, err, second, secondErr)
	}
	want := []postgres.LeftOutStream{{Stream: id("opened"), Version: 1}, {Stream: id("continued"), Version: 2}, {Stream: id("closed"), Version: 2}, {Stream: id("outlived"), Version: 1}}
	if !reflect.DeepEqual(left.Streams, want) || left.Events != 7 {
		t.Errorf("left out %d events of %+v, want 7 of %+v", left.Events, left.Streams, want)
	}
	const streamsSQL = `
SELECT string_agg(concat_ws(' ', stream_id, version, closed, truncated_before, (SELECT count(*) FROM daybook.outbox o WHERE o.stream_id = s.stream_id)), ', ' ORDER BY stream_id)
  FROM daybook.streams s`
	const wantStreams = "order-closed 1 t 0 0, order-continued 2 f 0 1, order-free 2 t 0 2, order-opened 1 f 0 1, order-outlived 2 f 0 1"
	if got := queryValue[string](t, pool, streamsSQL); got != wantStreams {
		t.Errorf("streams:\n got %s\nwant %s", got, wantStreams)
	}
	if defects, err := store.Check(t.Context(), 5); err != nil || len(defects) > 0 {
		t.Errorf("check: %v, %v", defects, err)
	}
}
