package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
)

const (
	partitions = 4
	accounts   = 5
	topic      = "deposits"
	lease      = 3 * time.Second
)

type deposited struct{ Cents int64 }

type balance struct{ Cents int64 }

func (b balance) evolve(e deposited) balance { return balance{b.Cents + e.Cents} }

var (
	catalog = eventstore.NewCatalog(eventstore.TypeOf[deposited]("account.deposited"))
	account = aggregate.Define("account", balance.evolve, catalog)

	fromLog, fromTopic = total("from_log"), total("from_topic")
)

func total(name string) projection.View[string, balance] {
	return projection.View[string, balance]{Name: name, Version: 1, Events: catalog, Folds: []projection.Fold[string, balance]{
		projection.On(func(projection.Event[deposited]) string { return "all" },
			func(b balance, e projection.Event[deposited]) balance { return b.evolve(e.Payload) }),
	}}
}

// application has a cached aggregate, a view of the log, a relay and a view of the topic. Another service has an inbox in
// its own database. The broker redelivers everything, lost commits included, to each new subscriber.
type application struct {
	*cluster
	log    *slog.Logger
	broker *gochannel.GoChannel

	store        *pgstore.Store
	accounts     *aggregate.Repository[balance, deposited]
	subscription *delivery.Subscription
	stop         func()

	remote    *pgxpool.Pool
	inbox     *inboxworker.Inbox
	stopInbox func()
}

func newApplication(t *testing.T) *application {
	t.Helper()
	a := &application{
		cluster: newCluster(t), remote: postgrestest.New(t), broker: gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil),
		log: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})),
	}
	t.Cleanup(func() { check(t, a.broker.Close()) })
	_, err := a.remote.Exec(t.Context(), "CREATE TABLE received (id text)")
	check(t, errors.Join(err, projector.Install(t.Context(), a.pool, fromLog, fromTopic)))
	a.start()
	a.startInbox()
	return a
}

func (a *application) start() {
	store, err := pgstore.New(a.t.Context(), a.pool, pgstore.Config{Routes: []eventstore.Route{{Topic: topic}}, Logger: a.log})
	check(a.t, err)
	a.t.Cleanup(store.Close)
	a.store, a.accounts = store, aggregate.NewRepository(store, account, aggregate.WithCache(1<<20))
	relay, err := delivery.NewRelay(a.pool, store.Outbox(), a.broker, delivery.Config{Lease: lease, Logger: a.log})
	check(a.t, err)
	a.subscription, err = delivery.NewSubscription(store.Outbox(), a.broker, delivery.SubscriptionConfig{Topic: topic, Group: "views", Logger: a.log})
	check(a.t, err)
	logRunner, err := projector.NewRunner(a.pool, store.Log(), projection.Config{Lease: lease, Logger: a.log}, fromLog)
	check(a.t, err)
	topicRunner, err := projector.NewRunner(a.pool, a.subscription, projection.Config{Lease: lease, Logger: a.log}, fromTopic)
	check(a.t, err)
	a.stop = a.run(store.Run, relay.Run, logRunner.Run, topicRunner.Run)
}

func (a *application) startInbox() {
	var err error
	a.inbox, err = inboxworker.New(a.remote, a.broker, inbox.Config{Name: "remote", Topic: topic, Partitions: partitions, Logger: a.log},
		func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, "INSERT INTO received VALUES ($1)", m.ID.String())
			return err
		})
	check(a.t, err)
	a.stopInbox = a.run(a.inbox.Run)
}

func (a *application) run(components ...func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(a.t.Context())
	var wg sync.WaitGroup
	for _, run := range components {
		wg.Go(func() {
			if err := run(ctx); err != nil {
				a.t.Errorf("Run: %v", err)
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	a.t.Cleanup(stop)
	return stop
}

// deposit handles n commands and returns the token of all of them.
func (a *application) deposit(n int, cents int64) (token eventstore.Token) {
	a.t.Helper()
	for i := range n {
		result, err := a.accounts.Handle(a.t.Context(), strconv.Itoa(i%accounts), func(balance) ([]deposited, error) {
			return []deposited{{cents}}, nil
		})
		check(a.t, err)
		token, err = token.Merge(result.Token)
		check(a.t, err)
	}
	return token
}

func (a *application) waitFor(token eventstore.Token) error {
	ctx, cancel := context.WithTimeout(a.t.Context(), timeout)
	defer cancel()
	return projection.NewWaiter(a.pool, projection.WaiterConfig{}).WaitFor(ctx, token, fromLog, fromTopic)
}

// wantTotal waits for a token and compares both views and the aggregates with an amount.
func (a *application) wantTotal(token eventstore.Token, cents int64) {
	a.t.Helper()
	check(a.t, a.waitFor(token))
	var got [3]int64
	check(a.t, a.pool.QueryRow(a.t.Context(), "SELECT l.cents, t.cents FROM readmodels.from_log_v1 l, readmodels.from_topic_v1 t").Scan(&got[0], &got[1]))
	for i := range accounts {
		loaded, err := a.accounts.Load(a.t.Context(), strconv.Itoa(i))
		check(a.t, err)
		got[2] += loaded.State.Cents
	}
	if got != [3]int64{cents, cents, cents} {
		a.t.Fatalf("log view, topic view and aggregates have %v, want %d", got, cents)
	}
}

func (a *application) wantLost(token eventstore.Token) {
	a.t.Helper()
	if err := a.waitFor(token); !errors.Is(err, eventstore.ErrHistory) {
		a.t.Errorf("waiting for a lost commit: %v, want ErrHistory", err)
	}
}

// wantReceived waits until the inbox has processed n messages, each once, and is ready.
func (a *application) wantReceived(n int) {
	a.t.Helper()
	var all, distinct int
	livetest.Eventually(a.t, fmt.Sprintf("a ready inbox with %d messages", n), func() bool {
		check(a.t, a.remote.QueryRow(a.t.Context(), "SELECT count(*), count(DISTINCT id) FROM received").Scan(&all, &distinct))
		return distinct >= n && a.inbox.Health(a.t.Context()).Ready
	})
	if all != n {
		a.t.Fatalf("the inbox processed %d messages, want %d", all, n)
	}
}

// acceptLoss waits until the inbox reports lost commits, and resumes it as an operator would.
func (a *application) acceptLoss() {
	a.t.Helper()
	livetest.Eventually(a.t, "the inbox to report lost commits", func() bool {
		h := a.inbox.Health(a.t.Context())
		return !h.Ready && strings.Contains(h.Reason, "inbox.AcceptLoss")
	})
	a.stopInbox()
	check(a.t, inbox.AcceptLoss(a.t.Context(), a.remote, inbox.Ref{Name: "remote"}, inbox.By{Actor: "operator", Reason: "failover"}))
	a.startInbox()
}
