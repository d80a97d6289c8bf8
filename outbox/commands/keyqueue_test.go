package commands

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
)

func newEntry(key string, position int64) *entry {
	return &entry{event: eventstore.RecordedEvent{PartitionKey: key, Position: eventstore.PositionAt(position)}}
}

func TestKeyQueuesMatchAModel(t *testing.T) {
	t.Parallel()
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		q := newKeyQueues(3)
		model := map[string][]*entry{}
		var running []*entry
		for step := int64(1); step < 2000; step++ {
			switch action := random.IntN(4); {
			case action == 0 && step < 500:
				e := newEntry(fmt.Sprint(random.IntN(4)), step)
				e.command.Class = []admission.Class{admission.Bulk, admission.Normal, admission.Critical}[random.IntN(3)]
				model[e.event.PartitionKey] = append(model[e.event.PartitionKey], e)
				q.add(e)
			case action == 1 && len(q.ready) > 0:
				e := q.take(0)
				if e != model[e.key.name][0] || slices.Contains(running, e) {
					t.Fatalf("seed %d: position %d started out of order", seed, e.position())
				}
				running = append(running, e)
			case action == 2 && len(running) > 0:
				i := random.IntN(len(running))
				e := running[i]
				q.remove(e)
				running, model[e.key.name] = slices.Delete(running, i, i+1), model[e.key.name][1:]
			case action == 3:
				for _, k := range q.drained() {
					page := slices.DeleteFunc(slices.Clone(model[k.name]), func(e *entry) bool { return e.position() < k.from || e.position() > k.through })
					page = page[:min(len(page), 2)]
					q.refill(k.name, page, page[len(page)-1].position())
				}
			}
			for _, pending := range model {
				if len(pending) > 0 && !slices.ContainsFunc(q.unfinished(), func(m eventstore.Mark) bool { return !m.Position.After(pending[0].event.Position) }) {
					t.Fatalf("seed %d: the checkpoint could pass position %d", seed, pending[0].position())
				}
			}
			if q.count > q.depth*len(q.keys) {
				t.Fatalf("seed %d: %d commands are buffered for %d keys", seed, q.count, len(q.keys))
			}
		}
		if len(q.keys) != 0 || q.count != 0 || q.bytes != 0 {
			t.Fatalf("seed %d: the queues are not empty at the end: %+v", seed, q)
		}
	}
}

func TestBacklogsOfSlowKeysLeaveRoomForOthers(t *testing.T) {
	t.Parallel()
	for _, data := range [][]byte{nil, make([]byte, 32<<10)} {
		q := newKeyQueues(100)
		for n := range int64(3 * maxBuffered) {
			e := newEntry(fmt.Sprint(n%200), n+1)
			e.event.Data = data
			if q.add(e); len(q.ready) > 0 {
				q.take(0)
			}
		}
		if q.saturated() {
			t.Errorf("reading pauses at %d commands and %d bytes", q.count, q.bytes)
		}
	}
}
