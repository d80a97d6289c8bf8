package dispatch

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

type (
	refundAmount  struct{ Amount int }
	refundSum     struct{ Sum int }
	refundWithFee struct{ Amount, Fee int }
	refundLessFee struct {
		Amount int
		Fee    int `oldcode:"wait"`
	}
)

// echoBus handles a refund by returning it as the result, or by failing with err.
func echoBus[C any](err error, steps ...eventstore.TypeOption) *bus.Bus {
	b := buses.New(buses.Config{})
	bus.Handle(b, bus.TypeOf[C]("refund", bus.Upcasters(steps...)), func(_ context.Context, c C) (bus.Reply, error) {
		return bus.Reply{Result: c}, err
	})
	return b
}

func TestChangedCommandWaitsForCapableCode(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	old, added := echoBus[refundAmount](nil), echoBus[refundLessFee](nil)
	type withOptional struct {
		Amount int
		Tip    int `msgpack:",omitempty" json:",omitempty"`
	}
	withFee := echoBus[refundWithFee](nil)
	migrated := echoBus[refundSum](nil, eventstore.RenameField(1, "Amount", "Sum"))
	for name, c := range map[string]struct {
		payload                 any
		sender, unable, capable *bus.Bus
		reason, result          string
		afterWait               bus.OperationState
	}{
		"renamed field":  {refundAmount{500}, old, echoBus[refundSum](nil), migrated, `RenameField(1, "Amount", "Sum")`, `{"Sum":500}`, bus.OperationFailed},
		"optional field": {refundWithFee{500, 7}, withFee, echoBus[withOptional](nil), old, `RenameField(1, "Fee", "Tip")`, `{"Amount":500}`, bus.OperationFailed},
		"newer command":  {refundSum{500}, migrated, old, migrated, "newer", `{"Sum":500}`, bus.OperationFailed},
		"newer event":    {refundAmount{500}, old, echoBus[refundAmount](eventstore.ErrNewerVersion), old, "newer", `{"Amount":500}`, bus.OperationFailed},
		"unknown event":  {refundAmount{500}, old, echoBus[refundAmount](eventstore.ErrUnknownType), old, "unknown event", `{"Amount":500}`, bus.OperationFailed},
		"added field":    {refundLessFee{500, 7}, added, old, added, `"Fee"`, `{"Amount":500,"Fee":7}`, bus.OperationFailed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			dispatcher := func(b *bus.Bus, wait time.Duration) *Dispatcher {
				d, err := NewDispatcher(f.pool, Local(f.store.Outbox()), b, Config{WaitForHandler: wait, Attempts: 1})
				livetest.Check(t, err)
				return d
			}
			f.bus = c.sender
			stop := f.start(dispatcher(c.unable, time.Microsecond))
			f.awaitState(f.send(c.payload), c.afterWait)
			livetest.Until(t, f.pool, "the checkpoint passes it", `SELECT floor >= (SELECT coalesce(max(first_position), 1) FROM daybook.outbox) FROM daybook.segments`)
			livetest.Check(t, stop())

			id, unable := f.send(c.payload), dispatcher(c.unable, time.Hour)
			f.start(unable)
			livetest.Eventually(t, "health explains the wait", func() bool {
				h := unable.Health(t.Context())
				return h.State == "degraded" && strings.Contains(h.Reason, c.reason)
			})
			f.start(dispatcher(c.capable, 0))
			if got := string(f.awaitState(id, bus.OperationDone).Result); got != c.result {
				t.Errorf("the handler received %s, want %s", got, c.result)
			}
		})
	}
}

func TestCommandWithARemovedFieldRunsAtOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.bus = echoBus[refundWithFee](nil)
	id := f.send(refundWithFee{500, 7})
	f.bus = echoBus[refundAmount](nil)
	f.run(Config{WaitForHandler: time.Hour})
	if got := string(f.awaitState(id, bus.OperationDone).Result); got != `{"Amount":500}` {
		t.Errorf("the handler received %s", got)
	}
}

func TestJSONCommandWithAnUnknownAndAnAbsentFieldIsRefused(t *testing.T) {
	b, got := buses.New(buses.Config{}), 0
	bus.Handle(b, bus.TypeOf[refundWithFee]("refund", bus.EncodedAs(eventstore.JSON)), func(_ context.Context, c refundWithFee) (bus.Reply, error) {
		got = c.Amount
		return bus.Reply{}, nil
	})
	if _, err := b.Dispatch(t.Context(), bus.Command{Type: "refund", Data: []byte(`{"Amount":500,"Trace":7}`)}); err == nil || got != 0 {
		t.Errorf("refunded %d: %v", got, err)
	}
}

func TestCommandWaitsForUnavailableKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	f.bus = echoBus[refundAmount](nil)
	id := f.send(refundAmount{500})
	var decodes atomic.Int32
	f.bus = echoBus[refundSum](nil, eventstore.Upcast(1, func(c refundAmount) (refundSum, error) {
		if decodes.Add(1) <= 2 { // the check of the batch, and the first attempt
			return refundSum{}, personal.ErrUnavailable
		}
		return refundSum{c.Amount}, nil
	}))
	f.run(Config{Attempts: 1})
	f.awaitState(id, bus.OperationDone)
}
