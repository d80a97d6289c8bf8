package window_test

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// importClicks imports each click into a stream of its own.
func (w *fixture) importClicks(clicks ...click) {
	w.t.Helper()
	_, err := w.store.Import(w.ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, c := range clicks {
			data, err := clickEvents.Encode(c)
			data.ID = uuid.New()
			stream := eventstore.NewStreamID("page", data.ID.String())
			if !yield(eventstore.RecordedEvent{EventData: data, Stream: stream, Version: 1, RecordedAt: time.Unix(c.Second, 0)}, err) {
				return
			}
		}
	}, postgres.ImportConfig{})
	livetest.Check(w.t, err)
}

func TestImportFiresOnlyWindowsWithLiveEvents(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	at := func(key string, second int64) click { return click{Key: key, Second: second} }
	cfg := publishing("clicks", nil)
	cfg.Lateness = 20 * time.Second
	for _, batchSize := range []int{1, 3, 100} {
		view := window.New(cfg)
		w := newFixture(t, view)
		w.append("a", at("live", 1), at("mixed", 2))
		w.importClicks(at("old", 3), at("mixed", 4), at("joined", 5))
		w.append("a", at("joined", 6))
		w.importClicks(at("old", 11), at("old", 21), at("old", 7), at("old", 26), at("old", 31))
		token := w.append("a", at("live", 46)) // closes the two windows that were open at the end of the import
		livetest.Check(t, w.runner(projection.Config{BatchSize: batchSize}, view).CatchUp(w.ctx, token))
		expect(t, "messages", w.messages("clicks"), "joined0=2 live0=1 mixed0=2 old20=2 old30=1")
		expect(t, "rows", describeAll(t, view.Range(w.ctx, w.pool, "old", time.Time{}, time.Time{})), "old0=2/corrected old10=1 old20=2 old30=1")
	}
}

func TestImportFiresASessionWithLiveEvents(t *testing.T) {
	t.Parallel()
	at := func(key string, second int64) click { return click{Key: key, Second: second} }
	cfg := publishing("clicks", nil)
	cfg.Windows = window.Sessions(10 * time.Second)
	cfg.MaxDelay = 30 * time.Second
	view := window.New(cfg)
	w := newFixture(t, view)
	w.importClicks(at("mixed", 1), at("old", 2))
	w.append("a", at("mixed", 15))
	w.importClicks(at("mixed", 8), at("old", 9), at("old", 100)) // the first joins the two sessions
	token := w.append("a", at("live", 101))
	livetest.Check(t, w.runner(projection.Config{BatchSize: 1}, view).CatchUp(w.ctx, token))
	expect(t, "messages", w.messages("clicks"), "mixed1=3")
}
