package docs

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/saga"
)

// region basket

// The events of a basket's stream.
type (
	BasketPlaced    struct{ Seats []string }
	BasketApproved  struct{}
	BasketWithdrawn struct{}
)

// Basket is the state of one saga instance.
type Basket struct {
	ID           string
	Seats, Taken []string
	PlacedAt     time.Time
}

type BoxOffice interface {
	Issue(context.Context, Basket, saga.Invocation) (struct{}, error)
	OfferResale(context.Context, Basket, saga.Invocation) (struct{}, error)
}

func ticketSaga(office BoxOffice) saga.Definition {
	return saga.Define(saga.Process[Basket]{
		Name: "tickets", Version: 1, Events: basketEvents,
		Start: saga.StartOn(func(e saga.Event[BasketPlaced]) Basket {
			return Basket{ID: e.Stream.ID, Seats: e.Payload.Seats, PlacedAt: e.RecordedAt}
		}),
		Steps: []saga.Step[Basket]{
			{
				Name: "reserve", Each: Basket.seats, OnItemRefusal: Basket.taken,
				Do: saga.SendEach(Basket.reserve), Undo: saga.SendEach(Basket.release),
			},
			{
				Name: "review", If: Basket.large, Do: saga.Wait[Basket](), Succeeded: inStream[BasketApproved](),
				Earlier: saga.IgnoreEarlier, Deadline: 48 * time.Hour, NothingToUndo: "only waits",
			},
			{Name: "grace", Do: saga.Until(Basket.graceEnds)},
			{Name: "issue", Do: saga.Call(office.Issue, nil), Pivot: true},
		},
		CancelOn:      inStream[BasketWithdrawn](),
		CancelRefused: saga.Call(office.OfferResale, nil),
	})
}

// endregion

// region items

func (b Basket) seats() []string                       { return b.Seats }
func (b Basket) reserve(seat string) (string, Reserve) { return seat, Reserve{b.ID} }
func (b Basket) release(seat string) (string, Release) { return seat, Release{b.ID} }

func (b Basket) taken(seat, code string) Basket {
	b.Taken = append(b.Taken, seat)
	return b
}

// endregion

// region wait

func (b Basket) large() bool { return len(b.Seats) > 2 }

// inStream matches the events of type E in the basket's stream, and leaves the state as it is.
func inStream[E any]() []saga.Answer[Basket] {
	key := saga.KeyOf(func(e saga.Event[E]) string { return e.Stream.ID })
	return []saga.Answer[Basket]{saga.OnKey(key, func(b Basket, _ saga.Event[E]) Basket { return b })}
}

// endregion

// region pause

func (b Basket) graceEnds() time.Time { return b.PlacedAt.Add(30 * time.Minute) }

// endregion

var basketEvents = eventstore.NewCatalog(eventstore.TypeOf[BasketPlaced]("basket.placed"),
	eventstore.TypeOf[BasketApproved]("basket.approved"), eventstore.TypeOf[BasketWithdrawn]("basket.withdrawn"))

// recordingOffice notes its calls, as "issue ID" or "resale ID".
type recordingOffice struct {
	mu    sync.Mutex
	calls []string
}

func (o *recordingOffice) record(call string) (struct{}, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.calls = append(o.calls, call)
	return struct{}{}, nil
}

func (o *recordingOffice) Issue(_ context.Context, b Basket, _ saga.Invocation) (struct{}, error) {
	return o.record("issue " + b.ID)
}

func (o *recordingOffice) OfferResale(_ context.Context, b Basket, _ saga.Invocation) (struct{}, error) {
	return o.record("resale " + b.ID)
}

func TestBasketGuide(t *testing.T) {
	t.Parallel()
	office := &recordingOffice{}
	var baskets *aggregate.Repository[int, any]
	var seats *aggregate.Repository[string, HolderChanged]
	app := daybooktest.StartAt(t, time.Date(2027, 5, 1, 9, 0, 0, 0, time.UTC), daybook.Config{}, func(app *daybook.App) {
		baskets = daybook.Aggregate(app, aggregate.Define("basket", func(n int, _ any) int { return n + 1 }, basketEvents))
		seats = daybook.Aggregate(app, ResourceType)
		daybook.Command(app, "resource.reserve", seats, Reserve.Decide)
		daybook.Command(app, "resource.release", seats, Release.Decide)
		app.Sagas(ticketSaga(office))
	})
	happen := func(id string, event any) {
		_, err := baskets.Handle(t.Context(), id, func(int) ([]any, error) { return []any{event}, nil })
		livetest.Check(t, err)
		app.Settle(t)
	}
	happen("small", BasketPlaced{[]string{"1A", "1B"}})
	happen("overlapping", BasketPlaced{[]string{"2A", "1B", "2B"}})
	happen("approved", BasketPlaced{[]string{"3A", "3B", "3C"}})
	happen("unreviewed", BasketPlaced{[]string{"4A", "4B", "4C"}})
	happen("withdrawn", BasketPlaced{[]string{"5A"}})
	app.Advance(t, 29*time.Minute)
	happen("withdrawn", BasketWithdrawn{})
	app.Advance(t, 24*time.Hour)
	happen("approved", BasketApproved{})
	happen("small", BasketWithdrawn{})
	happen("small", BasketWithdrawn{})
	app.Advance(t, 24*time.Hour)
	happen("unreviewed", BasketApproved{})

	office.mu.Lock()
	defer office.mu.Unlock()
	if want := []string{"issue small", "issue approved", "resale small"}; !slices.Equal(office.calls, want) {
		t.Errorf("got the calls %q, want %q", office.calls, want)
	}
	for id, want := range map[string]string{"1B": "small", "2A": "", "2B": "", "3C": "approved", "4A": "", "5A": ""} {
		if seat, err := seats.Load(t.Context(), id); err != nil || seat.State != want || seat.Version == 0 {
			t.Errorf("seat %s is held by %q at version %d, %v; want %q", id, seat.State, seat.Version, err, want)
		}
	}
}
