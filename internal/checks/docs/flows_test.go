package docs

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// region events

// The customer causes these events, in a stream such as "subscription-7".
type (
	Subscribed   struct{ Cents int64 }
	Unsubscribed struct{}
)

var SubscriptionEvents = eventstore.NewCatalog(
	eventstore.TypeOf[Subscribed]("subscription.started"),
	eventstore.TypeOf[Unsubscribed]("subscription.cancelled"),
)

// Subscription is the state of one instance.
type Subscription struct {
	ID       string
	Cents    int64
	FirstDue time.Time // the end of the trial
	Months   int       // paid so far
	Payment  string    // the latest
	Declines int       // since the latest payment
	Charging bool
}

// endregion

// region definition

func subscriptionFlow(billing Billing) saga.Definition {
	byStream := saga.KeyOf(func(e saga.Event[Unsubscribed]) string { return e.Stream.ID }).Earlier(saga.IgnoreEarlier)
	return saga.Define(saga.Flow[Subscription]{
		Name: "subscription", Version: 1, Events: SubscriptionEvents,
		Start: saga.StartOn(newSubscription),
		Reactions: []saga.Reaction[Subscription]{
			saga.React(Subscription.subscribed),
			saga.ReactTimer("due", Subscription.charge),
			saga.ReactCall("charge", billing.Charge, Subscription.paid).
				OnRefusal(Subscription.declined).
				WithRetry(saga.Retry{Forever: true}).
				WithUndo(saga.Call(billing.Refund, nil)),
			saga.ReactCall("suspend", billing.Suspend, nil),
			saga.ReactKey(byStream, Subscription.unsubscribed),
			saga.ReactCancel(Subscription.stop),
		},
	})
}

// endregion

// region months

const day = 24 * time.Hour

func newSubscription(e saga.Event[Subscribed]) Subscription {
	return Subscription{ID: e.Stream.ID, Cents: e.Payload.Cents, FirstDue: e.RecordedAt.Add(14 * day)}
}

func (s Subscription) subscribed(_ saga.Event[Subscribed], fx *saga.Effects) Subscription {
	fx.After("due", s.FirstDue.Sub(fx.Now()))
	return s
}

func (s Subscription) charge(fx *saga.Effects) Subscription {
	s.Charging = true
	fx.Call("charge")
	return s
}

func (s Subscription) paid(p Payment, fx *saga.Effects) Subscription {
	s.Charging = false
	s.Payment = p.ID
	s.Declines = 0
	s.Months++
	fx.After("due", addMonths(s.FirstDue.UTC(), s.Months).Sub(fx.Now()))
	return s
}

// addMonths returns the same day n months later, or the last day of a shorter month.
func addMonths(t time.Time, n int) time.Time {
	later := t.AddDate(0, n, 0)
	if later.Day() != t.Day() { // 31 February has become 3 March
		return later.AddDate(0, 0, -later.Day())
	}
	return later
}

// endregion

// region declined

func (s Subscription) declined(_ string, fx *saga.Effects) Subscription {
	s.Charging = false
	s.Declines++
	if s.Declines < 3 {
		fx.After("due", 3*day)
		return s
	}
	fx.Call("suspend")
	fx.Complete()
	return s
}

// endregion

// region cancel

func (s Subscription) unsubscribed(_ saga.Event[Unsubscribed], fx *saga.Effects) Subscription {
	return s.stop(fx)
}

func (s Subscription) stop(fx *saga.Effects) Subscription {
	if s.Charging {
		fx.UndoCall("charge")
	}
	fx.Complete()
	return s
}

// endregion

// region billing

type Billing struct {
	Gateway Gateway
	Access  interface {
		Revoke(ctx context.Context, subscription string) error
	}
}

func (b Billing) Charge(ctx context.Context, s Subscription, call saga.Invocation) (Payment, error) {
	id, err := b.Gateway.Charge(ctx, call.Key, s.Cents)
	if errors.Is(err, ErrDeclined) {
		return Payment{}, bus.Refuse("card_declined", err)
	}
	return Payment{ID: id}, err
}

func (b Billing) Refund(ctx context.Context, _ Subscription, call saga.Invocation) (struct{}, error) {
	return struct{}{}, b.Gateway.Void(ctx, call.Key, call.Undoes)
}

func (b Billing) Suspend(ctx context.Context, s Subscription, _ saga.Invocation) (struct{}, error) {
	return struct{}{}, b.Access.Revoke(ctx, s.ID)
}

// endregion

// region scenario

func TestCancelledCustomerIsNotChargedAgain(t *testing.T) {
	t.Parallel()
	sagatest.For(t, subscriptionFlow(Billing{})).In("subscription-7").
		When(Subscribed{Cents: 900}).ThenNothing().
		After(14*day).ThenSends(sagatest.Call("charge")).
		WhenCallReturns("charge", Payment{ID: "ch_1"}, nil).ThenNothing().
		When(Unsubscribed{}).ThenNothing().ThenCompleted().
		After(365 * day).ThenNothing()
}

// endregion

func TestCancellationDuringAChargeIsRefunded(t *testing.T) {
	t.Parallel()
	sagatest.For(t, subscriptionFlow(Billing{})).Given(Subscribed{Cents: 900}).After(14 * day).ThenSends(sagatest.Call("charge")).
		When(Unsubscribed{}).ThenSends(sagatest.Call("charge.undo")).ThenCompleted()
}

func TestMonthsDoNotDrift(t *testing.T) {
	t.Parallel()
	first := time.Date(2027, time.December, 31, 9, 0, 0, 0, time.UTC)
	for n, want := range map[int]string{1: "2028-01-31", 2: "2028-02-29", 3: "2028-03-31", 4: "2028-04-30", 14: "2029-02-28", 120: "2037-12-31"} {
		if got := addMonths(first, n).Format(time.DateTime); got != want+" 09:00:00" {
			t.Errorf("after %d months: got %s, want %s", n, got, want)
		}
	}
}

// cardProvider charges once per key. It loses the response to the first request of each key.
type cardProvider struct {
	mu       sync.Mutex
	declines bool
	keys     []string
	charges  int
	revoked  []string
}

func (p *cardProvider) Charge(_ context.Context, key string, _ int64) (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.keys, key) {
		return "ch_" + key, nil
	}
	p.keys = append(p.keys, key)
	if p.declines {
		return "", ErrDeclined
	}
	p.charges++
	return "", errors.New("the connection was reset")
}

func (p *cardProvider) Void(context.Context, string, string) error {
	return errors.New("no charge of this test is voided")
}

func (p *cardProvider) Revoke(_ context.Context, subscription string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.revoked = append(p.revoked, subscription)
	return nil
}

func TestSubscriptionInAnApp(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	provider := &cardProvider{}
	billing := Billing{Gateway: provider, Access: provider}
	app := daybooktest.StartAt(t, time.Date(2027, time.January, 17, 9, 0, 0, 0, time.UTC), daybook.Config{}, func(app *daybook.App) {
		// region register
		app.Sagas(subscriptionFlow(billing))
		// endregion
	})
	happens := func(id string, event any) {
		data, err := SubscriptionEvents.Encode(event)
		livetest.Check(t, err)
		_, err = app.Store().Append(t.Context(), eventstore.To(eventstore.NewStreamID("subscription", id), eventstore.AnyVersion, data))
		livetest.Check(t, err)
	}
	after := func(d time.Duration, keys, charges int) {
		t.Helper()
		app.Advance(t, d)
		provider.mu.Lock()
		defer provider.mu.Unlock()
		if len(provider.keys) != keys || provider.charges != charges {
			t.Fatalf("got %d keys and %d charges, want %d and %d", len(provider.keys), provider.charges, keys, charges)
		}
	}
	happens("1", Subscribed{Cents: 900})
	happens("2", Subscribed{Cents: 900})
	after(13*day, 0, 0)
	happens("2", Unsubscribed{}) // in the trial
	after(2*day, 1, 1)
	after(62*day, 3, 3)
	happens("1", Unsubscribed{})
	after(90*day, 3, 3)

	provider.mu.Lock()
	provider.declines = true
	provider.mu.Unlock()
	happens("3", Subscribed{Cents: 900})
	after(90*day, 6, 3)
	for _, id := range []string{"1", "2", "3"} {
		if e, err := admin.Explain(t.Context(), app.Pool, "subscription", id); err != nil || e.State != "completed" {
			t.Errorf("got %q, %v; want a completed subscription", e.Sentence, err)
		}
	}
	provider.mu.Lock()
	defer provider.mu.Unlock()
	if !slices.Equal(provider.revoked, []string{"3"}) {
		t.Errorf("got the suspensions %q, want only 3", provider.revoked)
	}
}
