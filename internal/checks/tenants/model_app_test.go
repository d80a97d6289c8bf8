package tenants

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/snapshot"
)

var modelMembers = deletionView("members", 1, true, false)

var modelEmails = projection.Projection{
	Name: "emails", Version: 1, Effects: projection.FromBeginning, Events: deletionEvents, Tables: []string{"emails"},
	Setup: func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "CREATE TABLE emails (tenant text, subject text, email text)")
		return err
	},
	Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[deletionJoined]) error {
		projection.Queue(ctx, "INSERT INTO emails VALUES ($1, $2, $3)", e.Metadata.Tenant, e.Payload.User, e.Payload.Email)
		return nil
	})},
	OnForget: func(ctx context.Context, tx pgx.Tx, subject string) error {
		_, err := tx.Exec(ctx, "UPDATE emails SET email = '' WHERE tenant = $1 AND subject = $2", tenancy.From(ctx), subject)
		return err
	},
}

// modelApp is a running App that has the same registrations with and without tenants.
type modelApp struct {
	*daybook.App
	pool    *pgxpool.Pool
	members *aggregate.Repository[deletionMember, deletionJoined]
	tickets *aggregate.Repository[int, seatTaken]
	usage   *window.View[int]
	ahead   atomic.Int64 // how far the App's clock is ahead
}

func newModelApp(t *testing.T, tenants bool) *modelApp {
	a, keyset := &modelApp{pool: newDatabase(t), usage: meterUsage(1, new(atomic.Bool))}, filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	livetest.Exec(t, a.pool, effectsSQL)
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	a.App = daybook.New(a.pool, daybook.Config{
		Tenants: tenants, Privacy: privacy.Config{KMS: privacy.LocalKeyset(keyset)},
		Accept: []string{"erasure-unchecked:seats", "deletion-unchecked:seats", "deletion-unchecked:outbox-relay"},
		Clock:  func() time.Time { return time.Now().Add(time.Duration(a.ahead.Load())) },
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelError})),
	})
	t.Cleanup(a.Close)
	apptest.RegisterShop(a.App)
	registerMeters(a.App)
	a.members = daybook.Aggregate(a.App, deletionType, a.Snapshots(snapshot.Every(2)), aggregate.WithCache(1<<20))
	a.tickets = daybook.Aggregate(a.App, ticketType)
	daybook.Command(a.App, "member.join", a.members, deletionJoin.Decide)
	a.Project(modelMembers, modelEmails, meterTotals(1), a.usage)
	a.EventTable("history", 1)
	a.Sagas(saga.After("bill", time.Hour, seatEvents,
		saga.When(func(e saga.Event[seatTaken]) (string, apptest.Pay) { return e.Stream.ID, apptest.Pay{} }), saga.Unless()))
	a.PublishRoute(eventstore.Route{Topic: "seats", Types: seatEvents.Types()}, broker)
	a.Inbox(broker, inbox.Config{Name: "seats", Topic: "seats"}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		return storeEffect(ctx, tx, fmt.Sprint("received ", m.ShortStream(), " ", m.Version))
	})
	apptest.Start(t, a.App)
	return a
}
