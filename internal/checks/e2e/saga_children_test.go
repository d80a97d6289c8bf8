package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
)

type (
	bazaarPlaced struct {
		Lines  map[string][]string
		Expiry time.Time
	}
	bazaarAccepted struct{ Seller string }
	// bazaarAllAccepted is an earlier event, which the catalog splits.
	bazaarAllAccepted struct{ Sellers []string }

	bazaarOrder struct{ Parts map[string]bazaarPart }
	bazaarPart  struct {
		SKUs       []string
		Expiry     time.Time
		AcceptedBy string
	}
)

var (
	bazaarPlacedType   = eventstore.TypeOf[bazaarPlaced]("bazaar.placed")
	bazaarAcceptedType = eventstore.TypeOf[bazaarAccepted]("bazaar.accepted")
	bazaarAllType      = eventstore.TypeOf[bazaarAllAccepted]("bazaar.all_accepted")
	bazaarWritten      = eventstore.NewCatalog(bazaarPlacedType, bazaarAcceptedType, bazaarAllType)
	bazaarEvents       = eventstore.NewCatalog(bazaarPlacedType, bazaarAcceptedType, eventstore.Split(bazaarAllType, splitAcceptances, bazaarAcceptedType))
)

func splitAcceptances(e bazaarAllAccepted) (parts []any, _ error) {
	for _, seller := range e.Sellers {
		parts = append(parts, bazaarAccepted{seller})
	}
	return parts, nil
}

// bazaarProcess pauses for an hour, and then reserves the SKUs of each seller and waits for its acceptance.
func bazaarProcess(opts ...bus.TypeOption) saga.Definition {
	reserve := func(_ context.Context, _ bazaarPart, in saga.Invocation) (int, error) {
		if in.Item == "gone" && in.Undoes == "" {
			return 0, bus.Refuse("sold_out", errors.New("sold out"))
		}
		return 0, nil
	}
	bySeller := saga.ItemKeyOf(func(e saga.Event[bazaarAccepted]) (string, string) { return e.Stream.ID, e.Payload.Seller })
	accepted := func(p bazaarPart, e saga.Event[bazaarAccepted]) bazaarPart {
		p.AcceptedBy = e.Payload.Seller
		return p
	}
	fulfil := []saga.Step[bazaarPart]{
		{Name: "reserve", Each: func(p bazaarPart) []string { return p.SKUs }, Do: saga.Call(reserve, nil, opts...), Undo: saga.Call(reserve, nil)},
		{
			Name: "accept", Do: saga.Wait[bazaarPart](), Earlier: saga.IgnoreEarlier, NothingToUndo: "only waits",
			DeadlineAt: func(p bazaarPart) time.Time { return p.Expiry }, Succeeded: []saga.Answer[bazaarPart]{saga.OnKey(bySeller, accepted)},
		},
	}
	begin := func(e saga.Event[bazaarPlaced]) bazaarOrder {
		o := bazaarOrder{Parts: map[string]bazaarPart{}}
		for seller, skus := range e.Payload.Lines {
			o.Parts[seller] = bazaarPart{SKUs: skus, Expiry: e.Payload.Expiry}
		}
		return o
	}
	return saga.Define(saga.Process[bazaarOrder]{
		Name: "bazaar", Version: 1, Events: bazaarEvents, Start: saga.StartOn(begin),
		Steps: []saga.Step[bazaarOrder]{
			{Name: "grace", Do: saga.Until(func(bazaarOrder) time.Time { return pastStart.Add(time.Hour) })},
			{
				Name: "seller", Each: func(o bazaarOrder) []string { return slices.Sorted(maps.Keys(o.Parts)) }, Optional: true,
				Do:            saga.Child(func(o *bazaarOrder) *map[string]bazaarPart { return &o.Parts }, fulfil),
				OnItemRefusal: func(o bazaarOrder, _, _ string) bazaarOrder { return o },
			},
		},
	})
}

type bazaar struct {
	t *testing.T
	*daybooktest.App
}

func startBazaar(t *testing.T, definitions ...saga.Definition) bazaar {
	cfg := daybook.Config{Logger: slog.New(slog.DiscardHandler)}
	return bazaar{t, daybooktest.StartAt(t, pastStart, cfg, func(app *daybook.App) { app.Sagas(definitions...) })}
}

func (b bazaar) record(event any) {
	b.t.Helper()
	data, err := bazaarWritten.Encode(event)
	livetest.Check(b.t, err)
	_, err = b.Store().Append(b.t.Context(), eventstore.To(eventstore.NewStreamID("bazaar", "1"), eventstore.AnyVersion, data))
	livetest.Check(b.t, err)
	b.Settle(b.t)
}

func (b bazaar) want(status saga.Status, steps string) bazaarOrder {
	b.t.Helper()
	p, err := daybook.ReadSaga[bazaarOrder](b.t.Context(), b.App.App, "bazaar", "1")
	livetest.Check(b.t, err)
	if got := describeSteps(p.Steps); p.Status != status || p.Stuck || steps != "" && got != steps {
		b.t.Errorf("the order is %s (stuck: %t) with\n%s\nwant %s with\n%s", p.Status, p.Stuck, got, status, steps)
	}
	return p.State
}

func TestReadSagaNestsChildren(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	b := startBazaar(t, bazaarProcess())
	b.record(bazaarPlaced{map[string][]string{"a:%": {"tea"}, "b": {"pen"}, "c": {"ink", "gone"}}, pastStart.Add(oneDay)})
	b.Advance(t, time.Hour)
	b.record(bazaarAccepted{"a:%"})
	b.record(bazaarAccepted{"nobody"})
	const (
		a = "a:% completed (reserve completed (tea completed), accept completed)"
		c = "c left out sold_out (reserve refused (ink compensated, gone refused sold_out))"
	)
	b.want(saga.Running, "grace completed, seller running ("+a+
		", b running (reserve completed (pen completed), accept waiting for [bazaar.accepted] until 24h0m0s), "+c+")")
	b.Advance(t, oneDay)
	b.want(saga.Completed, "grace completed, seller completed ("+a+
		", b left out late (reserve compensated (pen compensated), accept compensated late), "+c+")")

	found, err := b.Findings(t.Context())
	livetest.Check(t, err)
	if !slices.ContainsFunc(found, func(f daybook.Finding) bool {
		return f.Code == "saga-answer-unmatched" && strings.Contains(f.Cause, "1 answer (bazaar.accepted), because the instance had no such item")
	}) {
		t.Errorf("got the findings %+v, want the answer of nobody", found)
	}
}

func TestEachPartOfAnEarlySplitEventReachesItsChild(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	b := startBazaar(t, bazaarProcess())
	b.record(bazaarPlaced{map[string][]string{"a": nil, "b": nil}, pastStart.Add(oneDay)})
	b.record(bazaarAllAccepted{[]string{"a", "nobody", "b"}})
	b.Advance(t, time.Hour)
	for seller, part := range b.want(saga.Completed, "").Parts {
		if part.AcceptedBy != seller {
			t.Errorf("%s got the answer of %q", seller, part.AcceptedBy)
		}
	}
}

func TestTheLongestKeysOfAChildAndItsItem(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seller, sku := strings.Repeat(":", 66)+"ü", strings.Repeat("/", 200)
	var receivers sync.Map
	receiver := bus.Receiver(func(item string, p bazaarPart) string {
		receivers.Store(item, p.SKUs[0])
		return "warehouse"
	})
	b := startBazaar(t, bazaarProcess(receiver))
	b.record(bazaarPlaced{map[string][]string{seller: {sku}}, pastStart.Add(oneDay)})
	b.Advance(t, time.Hour)
	b.record(bazaarAccepted{seller})
	b.want(saga.Completed, "grace completed, seller completed ("+seller+" completed (reserve completed ("+sku+" completed), accept completed))")
	if got, _ := receivers.Load(sku); got != sku {
		t.Errorf("bus.Receiver got the part with %v for the item, want the child's", got)
	}
}

func TestTimesThatHavePassedFireAtOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type (
		expire  struct{}
		expired struct{}
	)
	holdType := aggregate.Define("hold", func(n int, _ expired) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[expired]("hold.expired")))
	for expiry, wantAtOnce := range map[time.Time]int{time.Unix(0, 0): 1, pastStart.Add(-oneDay): 1, pastStart.Add(time.Minute): 0} {
		var holds *aggregate.Repository[int, expired]
		b := bazaar{t, daybooktest.StartAt(t, pastStart, daybook.Config{}, func(app *daybook.App) {
			holds = daybook.Aggregate(app, holdType)
			daybook.Command(app, "hold.expire", holds, func(expire, int) ([]expired, error) { return []expired{{}}, nil })
			app.Sagas(bazaarProcess(), saga.After("expire", 0, bazaarEvents,
				saga.When(func(e saga.Event[bazaarPlaced]) (string, expire) { return e.Stream.ID, expire{} }), saga.Unless(),
				saga.CountFrom(func(e saga.Event[bazaarPlaced]) time.Time { return e.Payload.Expiry })))
		})}
		expiries := func() int {
			hold, err := holds.Load(t.Context(), "1")
			livetest.Check(t, err)
			return hold.State
		}
		b.record(bazaarPlaced{map[string][]string{"a": {"tea"}}, expiry})
		atOnce := expiries()
		b.Advance(t, time.Hour)
		if inAll := expiries(); atOnce != wantAtOnce || inAll != 1 {
			t.Errorf("expiry %v: got %d commands at once and %d in all, want %d and 1", expiry, atOnce, inAll, wantAtOnce)
		}
		b.want(saga.Compensated, "")
	}
}
