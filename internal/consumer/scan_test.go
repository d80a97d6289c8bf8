package consumer

import (
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/logscan"
)

func TestOrdinaryBatchesAndPlainBulksGetCopiesOfASharedPage(t *testing.T) {
	t.Parallel()
	data := eventstore.EventData{Type: "kept", Data: []byte("kept"), Metadata: eventstore.Metadata{Headers: map[string]string{"note": "kept"}}}
	shared := Batch{Events: []eventstore.RecordedEvent{{EventData: data}}, shared: new(logscan.Page)}
	l := &batchLoop{term: &term{w: &Worker{}}}
	ordinary, err := l.withoutOpen(shared)
	livetest.Check(t, err)
	bulk := &worldBulk{largest: new(atomic.Int64)}
	_, err = shared.addTo(t.Context(), nil, bulk)
	livetest.Check(t, err)
	for _, e := range []*eventstore.RecordedEvent{&ordinary.Events[0], &bulk.events[0]} {
		e.Type = "changed"
		clear(e.Data)
		clear(e.Metadata.Headers)
	}
	if e := shared.Events[0]; e.Type != "kept" || string(e.Data) != "kept" || e.Metadata.Headers["note"] != "kept" {
		t.Errorf("the shared event has become %+v", e.EventData)
	}
}
