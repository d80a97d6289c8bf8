package dispatch

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestOnlyTheFirstCopyOfAFreshCallNeedsNoSagaRow(t *testing.T) {
	t.Parallel()
	const call = "saga.order.v1.charge"
	type state struct{ Order string }
	chain, err := stored.NewChain(reflect.TypeFor[state](), eventstore.Msgpack, nil)
	livetest.Check(t, err)
	d := &Dispatcher{bus: buses.New(buses.Config{})}
	livetest.Check(t, inner.Of(d.bus).HandleCall(call, chain, func(context.Context, *bus.Command) (bus.Reply, error) { return bus.Reply{}, nil }))
	now := time.Now()
	future := now.Add(time.Hour) // stays fresh on a slow machine
	s := &scheduler{Dispatcher: d, leading: &leader{tookOver: now.Add(-time.Hour)}}
	d.scheduler.Store(s)
	calls := inner.Of(d.bus).RouteInfo(call).Sent
	unknown := func() *entry { return &entry{fromSaga: true, command: bus.Command{ID: uuid.New(), Type: call}} }
	sent := func(at time.Time) *entry {
		e := unknown()
		calls.Add(e.command.ID, at)
		return e
	}
	want := func(name string, assumed bool, entries ...*entry) {
		t.Helper()
		if got := d.assumeSagaRows(entries); got != assumed || (entries[0].sagaRow != nil) != assumed {
			t.Errorf("%s: got %t and the row %+v, want %t", name, got, entries[0].sagaRow, assumed)
		}
	}

	first := sent(future)
	want("a fresh call", true, first)
	if _, final := first.sagaRow.finalResult(); final || !first.sagaReadAt.Equal(future) {
		t.Errorf("got the row %+v as of %v, want an open one as of the commit", first.sagaRow, first.sagaReadAt)
	}
	want("its second copy", false, &entry{fromSaga: true, command: first.command})
	want("a batch with an undo", false, sent(future), unknown())
	want("an old call", false, sent(now.Add(-maxSagaRowAge)))

	early := unknown()
	want("a call that is read before its saga reports it", false, early)
	calls.Add(early.command.ID, future)
	want("its second copy", false, early)

	claimed := sent(future)
	claimed.claimedUntil = future
	want("a call from the table", false, claimed)
	s.leading.tookOver = future.Add(time.Second)
	want("a call that an earlier leader may have run", false, sent(future))
	s.leading = nil
	want("without the lease", false, sent(future))

	many, id := new(stage.Sent), uuid.New()
	many.Add(id, now)
	for range 1000 {
		many.Add(uuid.New(), now)
	}
	if !many.Take(id).IsZero() {
		t.Error("a call is still remembered after 1,000 others")
	}
}
