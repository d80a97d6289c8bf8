package runtime

import (
	"testing"
	"time"

	"github.com/google/uuid"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

func TestGateAsksOnlyTheConsumerThatHoldsATimerBack(t *testing.T) {
	t.Parallel()
	pool, heard := livetest.HearDemands(t, pgtest.New(t), func(d demand.Demand) {
		if d.Position != 1 || d.For != 0 {
			t.Errorf("got the demand %+v, want one for position 1", d)
		}
	})
	stored := store.Store{Schema: "daybook", Saga: "script"}
	livetest.Check(t, pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error { return stored.Register(t.Context(), tx, eventstore.Position{}) }))
	event := eventstore.RecordedEvent{Position: eventstore.PositionAt(1), RecordedAt: time.Now().Add(-time.Hour)}
	handled, err := lru.New[uuid.UUID, int64](1)
	livetest.Check(t, err)
	handled.Add(event.ID, 1)
	for _, c := range []struct {
		name     string
		dueAfter time.Duration
		local    *localState
		ready    int
		asks     string
	}{
		{"an earlier event", time.Minute, nil, 0, "saga-script"},
		{"a later event", -time.Minute, nil, 1, ""},
		{"an earlier event of a local step", time.Minute, &localState{handled: handled}, 1, ""},
	} {
		sg := &Saga{Store: stored, local: c.local}
		sg.gate.sources = [2]consumer.Source{fixedLog{event}, fixedLog{}}
		due := []timers.Timer{{Due: event.RecordedAt.Add(c.dueAfter)}}
		ready, err := sg.countReady(t.Context(), pool, &demand.Asker{DB: pool, Schema: "daybook"}, due)
		if asked := heard.Take(); err != nil || ready != c.ready || asked != c.asks {
			t.Errorf("%s: %d timers are ready (error %v) and %q was asked, want %d and %q", c.name, ready, err, asked, c.ready, c.asks)
		}
	}
}
