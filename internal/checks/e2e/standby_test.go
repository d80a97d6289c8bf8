package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection/admin"
)

// primary is a server of its own whose synchronous standby can be absent.
type primary struct {
	t     *testing.T
	admin *pgxpool.Pool
	// pool is the application's. It hides warnings, and cancels a statement on the server when its context ends.
	pool *pgxpool.Pool
}

func newPrimary(t *testing.T) primary {
	_, admin := livetest.Server(t)
	cfg := admin.Config()
	cfg.ConnConfig.RuntimeParams["client_min_messages"] = "error"
	cfg.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: livetest.Timeout}
	}
	return primary{t, admin, livetest.Connect(t, cfg)}
}

const waitingForStandby = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"

func (p primary) cancelWaits() { livetest.CancelStandbyWaits(p.t, p.admin) }

// interrupt runs call, and cancels its wait for the standby through its context or on the server.
func (p primary) interrupt(byContext bool, call func(context.Context) error) error {
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- call(ctx) }()
	livetest.Eventually(p.t, "the call returns or waits", func() bool {
		return len(ended) > 0 || livetest.QueryValue[bool](p.t, p.admin, "SELECT count(*) > 0"+waitingForStandby)
	})
	if byContext {
		cancel()
	}
	livetest.Eventually(p.t, "the call returns", func() bool {
		if !byContext { // Migrate goes on after a commit that only records its findings
			p.cancelWaits()
		}
		return len(ended) > 0
	})
	livetest.Until(p.t, p.admin, "no commit waits", "SELECT count(*) = 0"+waitingForStandby)
	return <-ended
}

func placedWrite(t *testing.T, id string) eventstore.Write {
	event, err := apptest.Events.Encode(apptest.Placed{Cents: 1})
	livetest.Check(t, err)
	event.ID = uuid.NewSHA1(uuid.Nil, []byte(id))
	return eventstore.To(eventstore.NewStreamID("order", id), eventstore.NoStream, event)
}

// acknowledgingCalls returns calls that can be repeated. Each makes its change to the object with the given name.
func acknowledgingCalls(t *testing.T, app *daybook.App, orders *aggregate.Repository[apptest.Order, apptest.Event], pool *pgxpool.Pool) map[string]func(ctx context.Context, name string) error {
	store, err := app.Open(t.Context())
	livetest.Check(t, err)
	place := apptest.Place{Cents: 1}
	return map[string]func(context.Context, string) error{
		"Send": func(ctx context.Context, name string) error {
			_, err := app.Send(ctx, name, place, bus.WithKey(name))
			return err
		},
		"Enqueue": func(ctx context.Context, name string) error {
			_, err := app.Enqueue(ctx, name, place, bus.WithKey(name))
			return err
		},
		"Append": func(ctx context.Context, name string) error {
			_, err := store.Append(ctx, placedWrite(t, name))
			return err
		},
		"Transact": func(ctx context.Context, name string) error {
			_, err := aggregate.Transact(ctx, app.Store(), func(w *aggregate.Work) error {
				return orders.In(w, name).Decide(place.Decide)
			})
			return err
		},
		"WithStreamsLocked": func(ctx context.Context, name string) error {
			write := placedWrite(t, name)
			return store.WithStreamsLocked(ctx, nil, []eventstore.StreamID{write.Stream}, func(ctx context.Context, s eventstore.LockedStreams) error {
				_, err := s.Append(ctx, write)
				return err
			})
		},
		"Confirm": func(ctx context.Context, _ string) error { return app.Confirm(ctx) },
		"Import": func(ctx context.Context, name string) error {
			write := placedWrite(t, name)
			event := eventstore.RecordedEvent{EventData: write.Events[0], Stream: write.Stream, Version: 1, RecordedAt: time.Unix(1e9, 0)}
			_, err := store.Import(ctx, func(yield func(eventstore.RecordedEvent, error) bool) { yield(event, nil) }, postgres.ImportConfig{})
			return err
		},
		"Erase": func(ctx context.Context, name string) error {
			return app.Erasures().Start(ctx, erasure.Request{Subject: name, Actor: "test", Reason: "test"})
		},
		"Pause": func(ctx context.Context, _ string) error {
			return admin.New(pool, "").Pause(ctx, apptest.OrderStatus.Name, 1)
		},
		"Migrate": func(ctx context.Context, _ string) error { return app.Migrate(ctx) },
	}
}

func TestCancelledWaitForStandbyIsUnconfirmed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p := newPrimary(t)
	var orders *aggregate.Repository[apptest.Order, apptest.Event]
	app := apptest.New(t, p.pool, func(app *daybook.App) {
		orders = daybook.Aggregate(app, apptest.OrderType)
		daybook.Command(app, "order.place", orders, apptest.Place.Decide)
		app.Project(apptest.OrderStatus)
	})
	livetest.Check(t, app.Migrate(t.Context()))
	calls := acknowledgingCalls(t, app, orders, p.pool)
	for name, call := range calls { // a first call may commit more than its own change
		livetest.Check(t, call(t.Context(), "first-"+name))
	}

	restore := livetest.LoseStandby(t, p.admin)
	livetest.Check(t, postgres.Migrate(t.Context(), p.pool, postgres.MigrateConfig{})) // it has nothing to commit
	for name, call := range calls {
		for _, byContext := range []bool{false, true} {
			for _, attempt := range []string{"call", "retry"} {
				err := p.interrupt(byContext, func(ctx context.Context) error { return call(ctx, fmt.Sprint(name, byContext)) })
				want := eventstore.ErrUnconfirmed
				if name == "Migrate" && byContext { // it stops before it installs anything
					want = context.Canceled
				}
				if !errors.Is(err, want) {
					t.Errorf("%s of %s, cancelled by its context: %t: got %v, want %v", attempt, name, byContext, err, want)
				}
			}
		}
	}

	// Enough appends, or queued commands, at once share a commit.
	const together = 40
	var running sync.WaitGroup
	defer running.Wait()
	for _, name := range []string{"Append", "Enqueue"} {
		results := make(chan error, together)
		for i := range together {
			running.Go(func() { results <- calls[name](t.Context(), fmt.Sprint("grouped", i)) })
		}
		livetest.Eventually(t, "all calls return", func() bool {
			p.cancelWaits()
			return len(results) == together
		})
		for range together {
			if err := <-results; !errors.Is(err, eventstore.ErrUnconfirmed) {
				t.Errorf("concurrent %s: got %v, want ErrUnconfirmed", name, err)
			}
		}
	}

	restore()
	for name, call := range calls {
		livetest.Check(t, call(t.Context(), fmt.Sprint(name, true)))
	}
	if n := livetest.QueryValue[int](t, p.admin, "SELECT count(*) FROM daybook.events WHERE stream_id = 'order-Sendtrue'"); n != 1 {
		t.Errorf("the retried command has %d events, want 1", n)
	}
}

// redeliverer is a broker that delivers copies of one message until a copy is acknowledged.
type redeliverer struct {
	message *message.Message
	start   chan struct{}
	acked   chan struct{}
	once    sync.Once
	running sync.WaitGroup
}

func (r *redeliverer) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	r.running.Go(func() {
		defer close(out)
		select {
		case <-r.start:
		case <-ctx.Done():
		}
		for ctx.Err() == nil {
			delivery := r.message.Copy()
			select {
			case out <- delivery:
			case <-ctx.Done():
			}
			select {
			case <-delivery.Acked():
				r.once.Do(func() { close(r.acked) })
				<-ctx.Done()
			case <-delivery.Nacked():
			case <-ctx.Done():
			}
		}
	})
	return out, nil
}

func (*redeliverer) Close() error { return nil }

func TestInboxAcknowledgesNoUnconfirmedCommit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p := newPrimary(t)
	channel := newChannelBroker(t)
	published, err := channel.Subscribe(t.Context(), "orders")
	livetest.Check(t, err)
	broker := &redeliverer{start: make(chan struct{}), acked: make(chan struct{})}
	t.Cleanup(broker.running.Wait)
	livetest.Exec(t, p.admin, "CREATE TABLE received ()")
	var handling atomic.Bool
	standbyLost := make(chan struct{})
	app := daybook.New(p.pool, daybook.Config{Lease: time.Minute, Logger: slog.New(slog.NewTextHandler(t.Output(), nil))})
	t.Cleanup(app.Close)
	apptest.RegisterOrders(app)
	app.Publish("orders", channel)
	app.Inbox(broker, inbox.Config{Name: "mail", Topic: "orders"}, func(ctx context.Context, tx pgx.Tx, _ inbox.Message) error {
		handling.Store(true)
		select {
		case <-standbyLost:
		case <-ctx.Done():
		}
		_, err := tx.Exec(ctx, "INSERT INTO received DEFAULT VALUES; SET client_min_messages = error")
		return err
	})
	apptest.Start(t, app)
	apptest.PlaceOrder(t, app, "1")
	for m := range published {
		m.Ack()
		if received, err := outbox.Decode(m); err == nil && received.Kind.IsMessage() {
			broker.message = m
			break
		}
	}
	close(broker.start)
	livetest.Eventually(t, "the handler runs", handling.Load)

	restore := livetest.LoseStandby(t, p.admin)
	const epochSQL = "SELECT epoch FROM daybook.segments WHERE consumer = 'mail'"
	epoch := livetest.QueryValue[int](t, p.admin, epochSQL)
	close(standbyLost)
	acked := func() bool {
		select {
		case <-broker.acked:
			return true
		default:
			return false
		}
	}
	livetest.Eventually(t, "the inbox commits, and tries twice to take its lease again", func() bool {
		p.cancelWaits()
		return acked() || livetest.QueryValue[bool](t, p.admin, "SELECT EXISTS (TABLE received) AND ("+epochSQL+") >= $1", epoch+2)
	})
	if acked() {
		t.Fatal("the message was acknowledged without a standby")
	}
	restore()
	livetest.Eventually(t, "the message is acknowledged", acked)
	if n := livetest.QueryValue[int](t, p.admin, "SELECT count(*) FROM received"); n != 1 {
		t.Errorf("the message was applied %d times, want once", n)
	}
}
