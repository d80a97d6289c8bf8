package consumer

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
)

func TestLateRedeliveryGetsANote(t *testing.T) {
	var r recovery
	for _, m := range []struct {
		partition int
		position  int64
		want      bool
	}{{0, 10, true}, {0, 12, false}, {1, 13, true}, {0, 3, true}, {0, 11, true}, {0, 14, false}} {
		batch := []eventstore.RecordedEvent{{Partition: m.partition, Position: eventstore.PositionAt(m.position)}}
		if got := r.mayBeRedelivered(batch); got != m.want {
			t.Errorf("%+v: got %t", m, got)
		}
	}
}
