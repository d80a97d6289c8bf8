package e2e_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// lossyBroker is a broker whose audit reports, for every topic, that a setting drops messages.
type lossyBroker struct {
	message.Subscriber
	setting string
}

func (b lossyBroker) Audit(_ context.Context, topic string) ([]daybook.Finding, error) {
	return []daybook.Finding{{Code: "broker-drops-messages", Subject: topic, Cause: b.setting, Remedy: "remove " + b.setting}}, nil
}

// unreachableBroker fails its audit while it is down.
type unreachableBroker struct {
	lossyBroker
	down *bool
}

func (b unreachableBroker) Audit(ctx context.Context, topic string) ([]daybook.Finding, error) {
	if *b.down {
		return nil, errors.New("connection refused")
	}
	return b.lossyBroker.Audit(ctx, topic)
}

func TestFailedAuditKeepsOtherFindings(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool, down := pgtest.New(t), map[string]*bool{"orders": new(false), "parcels": new(true)}
	app := apptest.New(t, pool, func(app *daybook.App) {
		for topic := range down {
			app.Inbox(unreachableBroker{lossyBroker{setting: "a TTL"}, down[topic]}, inbox.Config{Name: topic, Topic: topic},
				func(context.Context, pgx.Tx, inbox.Message) error { return nil })
		}
	})
	_, err := app.Findings(t.Context())
	apptest.WantError(t, err, "connection refused")
	wantStoredFindings(t, pool, "broker-drops-messages:orders")

	*down["orders"], *down["parcels"] = true, false
	_, err = app.Findings(t.Context())
	apptest.WantError(t, err, "connection refused")
	wantStoredFindings(t, pool, "broker-drops-messages:orders", "broker-drops-messages:parcels")
}
