package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

func TestWindowsGuide(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type PaymentFailed struct {
		Card string
		At   time.Time
	}
	events := eventstore.NewCatalog(eventstore.TypeOf[PaymentFailed]("payment.failed"))
	// region define
	failures := window.New(window.Config[int]{
		Name: "card_failures", Version: 1, Events: events,
		Windows: window.Tumbling(10 * time.Minute), MaxDelay: 5 * time.Second,
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[PaymentFailed]) (string, time.Time) { return e.Payload.Card, e.Payload.At },
			func(n int, _ projection.Event[PaymentFailed]) (int, error) { return n + 1, nil },
		)},
		OnFire: func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
			if r.Value < 3 {
				return nil
			}
			return outbox.Enqueue(ctx, tx, outbox.Message{Topic: "fraud", Key: r.Key, Type: "card.suspected", Data: []byte(r.Key)})
		},
	})
	// endregion
	broker := apptest.NewRecorder()
	app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
		app.Project(failures)
		app.Relay(broker)
	})
	ctx, pool, from := t.Context(), app.Pool, time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	failed, err := events.Encode(PaymentFailed{"card-7", from})
	livetest.Check(t, err)
	_, err = app.Store().Append(ctx, eventstore.To(eventstore.NewStreamID("payment", "1"), eventstore.NoStream, failed, failed, failed))
	livetest.Check(t, err)
	token, err := failures.Advance(ctx, app.Store(), time.Now())
	livetest.Check(t, err)
	app.Settle(t)

	counts := map[time.Time]int{}
	livetest.Check(t, func() error {
		// region read
		for row, err := range failures.Range(ctx, pool, "card-7", from, time.Time{}, projection.AtLeast(token)) {
			if err != nil {
				return err
			}
			counts[row.Start] = row.Value
		}
		// endregion
		return nil
	}())
	if len(counts) != 1 || counts[from] != 3 {
		t.Errorf("got counts %v, want one window with 3 failures", counts)
	}
	broker.Want(t, map[string]int{"fraud": 1})
}
