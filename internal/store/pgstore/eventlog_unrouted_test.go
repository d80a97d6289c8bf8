package pgstore_test

import (
	"slices"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestUnroutedEventsAreFound(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	unrouted := livetest.Store(t, pool, pgstore.Config{})
	routed := livetest.Store(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "all"}, {Topic: "a", Types: []string{"a"}}}})
	log := eventlog.Reader{DB: pool}
	appendTo := func(store *pgstore.Store, types ...string) int64 {
		t.Helper()
		var events []eventstore.EventData
		for _, name := range types {
			events = append(events, eventstore.EventData{Type: name})
		}
		_, err := store.Append(t.Context(), eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.AnyVersion, events...))
		livetest.Check(t, err)
		end, err := log.End(t.Context())
		livetest.Check(t, err)
		return end
	}
	appendTo(routed, "a", "b", "a")
	before := appendTo(routed, slices.Repeat([]string{"a"}, 5000)...) // its run is split at a block
	missing := appendTo(unrouted, "b")
	end := appendTo(routed, "b", "a")
	for _, tt := range []struct {
		topic          string
		types          []string
		after, through int64
		want           bool
	}{
		{"all", nil, 0, before, false},
		{"all", nil, before - 10, before, false},
		{"all", nil, before, missing, true},
		{"all", nil, 0, end, true},
		{"all", nil, missing, end, false},
		{"a", []string{"a"}, 0, end, false},
		{"a", []string{"a", "b"}, 0, before, true},
		{"other", nil, missing, end, true},
	} {
		if got, err := log.HasUnrouted(t.Context(), tt.topic, tt.types, tt.after, tt.through); got != tt.want || err != nil {
			t.Errorf("%+v: got %t, %v", tt, got, err)
		}
	}
}
