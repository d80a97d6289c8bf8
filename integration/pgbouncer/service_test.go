//go:build unix

package pgbouncer

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/admin"
)

type (
	deposited struct{ Cents int64 }
	ordered   struct{}
	reserved  struct{ Items int }
	delivered struct{}
	reserve   struct {
		Order string
		Items int
	}
)

var (
	stockEvents = eventstore.NewCatalog(eventstore.TypeOf[reserved]("stock.reserved"))
	events      = eventstore.Join(stockEvents, eventstore.NewCatalog(
		eventstore.TypeOf[deposited]("account.deposited"), eventstore.TypeOf[ordered]("order.placed"), eventstore.TypeOf[delivered]("order.delivered")))
)

// service is an application whose only way to the database is the pooler.
type service struct {
	*testing.T
	url   string
	cli   program
	pool  *pgxpool.Pool
	store *pgstore.Store
}

func TestService(t *testing.T) {
	cli := build(t, "./cmd/daybook")
	for name, setup := range map[string]struct {
		serve   func(*testing.T) string
		adapt   adapter
		options string
	}{
		"prepared":        {servePrepared, postgres.DetectPooler, ""},
		"plain URL":       {serveUnprepared, postgres.AdaptToPooler, ""},
		"exec":            {serveUnprepared, postgres.AdaptToPooler, "?default_query_exec_mode=exec"},
		"simple_protocol": {serveUnprepared, postgres.AdaptToPooler, "?default_query_exec_mode=simple_protocol"},
	} {
		t.Run(name, func(t *testing.T) {
			url, options := setup.serve(t), setup.options
			cli.run(t, url+options, "", "migrate")
			cfg, err := pgxpool.ParseConfig(url + options)
			check(t, err)
			pooler, err := setup.adapt(t.Context(), cfg)
			check(t, err)
			pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
			check(t, err)
			t.Cleanup(pool.Close)
			store, err := pgstore.New(t.Context(), pool, pgstore.Config{
				TransactionPooler: pooler, Routes: []eventstore.Route{{Topic: "payments", Categories: []string{"payment"}}},
			})
			check(t, err)
			t.Cleanup(store.Close)
			background(t, store.Run)
			in := func(test func(service)) func(*testing.T) {
				return func(t *testing.T) { test(service{t, url + options, cli, pool, store}) }
			}
			t.Run("appends and views", in(testViews))
			t.Run("dead letters of a projection", in(testProjection))
			t.Run("dead letters of an inbox", in(testInbox))
			t.Run("sagas", in(testSagas))
			cli.run(t, url+options, "balances", "status")
			cli.run(t, url+options, "", "check")
			cli.run(t, url+options, store.Epoch().String(), "epoch")
		})
	}
}

func TestUnannouncedPoolerIsRefusedWithoutLeaks(t *testing.T) {
	pool, err := pgxpool.New(t.Context(), serveUnprepared(t))
	check(t, err)
	defer pool.Close()
	check(t, postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}))
	if _, err := pgstore.New(t.Context(), pool, pgstore.Config{}); !errors.Is(err, postgres.ErrPooler) {
		t.Errorf("got %v, want ErrPooler", err)
	}
}

// background calls run until the test ends.
func background(t *testing.T, run func(context.Context) error) {
	ended := make(chan error, 1)
	go func() { ended <- run(t.Context()) }()
	t.Cleanup(func() { check(t, <-ended) })
}

func (s service) daybook(want string, args ...string) {
	s.Helper()
	s.cli.run(s.T, s.url, want, args...)
}

func (s service) append(category, id string, payload any) (eventstore.Token, error) {
	event, err := events.Encode(payload)
	if err != nil {
		return eventstore.Token{}, err
	}
	result, err := s.store.Append(s.Context(), eventstore.To(eventstore.NewStreamID(category, id), eventstore.AnyVersion, event))
	return result.Token, err
}

func (s service) mustAppend(category, id string, payload any) eventstore.Token {
	s.Helper()
	token, err := s.append(category, id, payload)
	check(s.T, err)
	return token
}

func testViews(s service) {
	view := projection.View[string, int64]{Name: "balances", Version: 1, Events: events, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(sum int64, e projection.Event[deposited]) int64 { return sum + e.Payload.Cents }),
	}}
	check(s.T, projector.Install(s.Context(), s.pool, view))
	runner, err := projector.NewRunner(s.pool, s.store.Log(), projection.Config{}, view)
	check(s.T, err)
	background(s.T, runner.Run)
	var writers errgroup.Group
	for range 40 {
		writers.Go(func() error {
			_, err := s.append("account", "a", deposited{10})
			return err
		})
	}
	check(s.T, writers.Wait())
	token := s.mustAppend("account", "a", deposited{1})
	if sum, err := view.Get(s.Context(), s.pool, "a", projection.AtLeast(token), projection.Within(timeout)); err != nil || sum != 401 {
		s.Errorf("balance %d (%v), want 401", sum, err)
	}
}

// recorder is the body of a handler, shared by the tests of projections and inboxes.
type recorder func(ctx context.Context, tx pgx.Tx, stream eventstore.StreamID, version eventstore.Version) error

func testProjection(s service) {
	testDeadLetters(s, "refund", func(record recorder) {
		p := projection.Projection{Name: "refund", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: events, Handlers: []projection.Handler{
			projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[deposited]) error {
				return record(ctx, tx, e.Stream, e.Version)
			}),
		}}
		check(s.T, projector.Install(s.Context(), s.pool, p))
		runner, err := projector.NewRunner(s.pool, s.store.Log(), projection.Config{Attempts: 1}, p)
		check(s.T, err)
		background(s.T, runner.Run)
	})
}

func testInbox(s service) {
	testDeadLetters(s, "payment", func(record recorder) {
		broker := gochannel.NewGoChannel(gochannel.Config{}, nil)
		s.Cleanup(func() { check(s.T, broker.Close()) })
		in, err := inboxworker.New(s.pool, broker, inbox.Config{Name: "payment", Topic: "payments", Attempts: 1},
			func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
				return record(ctx, tx, m.Stream, m.Version)
			})
		check(s.T, err)
		background(s.T, in.Run)
		livetest.Eventually(s.T, "the subscription", func() bool { return in.Lag().Subscribed })
		relay, err := delivery.NewRelay(s.pool, s.store.Outbox(), broker, delivery.Config{})
		check(s.T, err)
		background(s.T, relay.Run)
	})
}

// testDeadLetters parks two of three streams, then discards one dead letter and redrives the other. name is used for
// the consumer, its table and the streams' category.
func testDeadLetters(s service, name string, start func(recorder)) {
	_, err := s.pool.Exec(s.Context(), "CREATE TABLE "+name+" (n serial, id text NOT NULL, version int)")
	check(s.T, err)
	var fixed atomic.Bool
	start(func(ctx context.Context, tx pgx.Tx, stream eventstore.StreamID, version eventstore.Version) error {
		if stream.Category != name {
			return nil
		}
		id := &stream.ID
		if version == 1 && stream.ID != "c" && !fixed.Load() {
			id = nil
		}
		_, err := tx.Exec(ctx, "INSERT INTO "+name+" (id, version) VALUES ($1, $2)", id, int64(version))
		return err
	})
	applied := func(want string) {
		livetest.Eventually(s.T, "the rows "+want, func() (same bool) {
			check(s.T, s.pool.QueryRow(s.Context(), "SELECT coalesce(string_agg(id || version, ' ' ORDER BY n), '') = $1 FROM "+name, want).Scan(&same))
			return same
		})
	}
	for _, id := range []string{"a", "b", "a", "b", "c"} {
		s.mustAppend(name, id, deposited{1})
	}
	applied("c1")
	letters, err := letteradmin.New(s.pool, deadletter.Config{})
	check(s.T, err)
	var page deadletter.Page
	livetest.Eventually(s.T, "two dead letters", func() bool {
		page, err = letters.List(s.Context(), deadletter.Filter{Consumer: name, State: deadletter.Parked})
		check(s.T, err)
		return len(page.Letters) == 2
	})
	s.daybook(name+"-a", "deadletter", "list")
	s.daybook(name, "deadletter", "groups")
	s.daybook("23502", "deadletter", "show", page.Letters[0].ID.String())
	s.daybook("", "deadletter", "discard", "--consumer", name, "--sequence", name+"-a", "--reason", "invalid")
	applied("c1 a2")
	fixed.Store(true)
	s.daybook("", "deadletter", "redrive", "--consumer", name)
	applied("c1 a2 b1 b2")
	s.daybook(name, "deadletter", "plans")
}

// testSagas completes one instance and lets an operator compensate another.
func testSagas(s service) {
	stock := aggregate.NewRepository(s.store, aggregate.Define("stock", func(n int, e reserved) int { return n + e.Items }, stockEvents))
	b := buses.New(buses.Config{}, bus.Idempotent(s.store))
	bus.HandleAggregate(b, bus.TypeOf[reserve]("stock.reserve"), stock, func(c reserve) string { return c.Order },
		func(c reserve, _ int) ([]reserved, error) { return []reserved{{c.Items}}, nil })
	orderID := saga.KeyOf(func(e saga.Event[delivered]) string { return e.Stream.ID })
	definition := saga.Define(saga.Process[reserve]{
		Name: "delivery", Version: 1, Events: events,
		Start: saga.StartOn(func(e saga.Event[ordered]) reserve { return reserve{e.Stream.ID, 3} }),
		Steps: []saga.Step[reserve]{{
			Name: "reserve", Deadline: time.Hour,
			Do:        saga.Send(func(r reserve) (string, reserve) { return "", r }),
			Undo:      saga.Send(func(r reserve) (string, reserve) { return "", reserve{r.Order, -r.Items} }),
			Succeeded: []saga.Answer[reserve]{saga.OnKey(orderID, func(r reserve, _ saga.Event[delivered]) reserve { return r })},
		}},
	})
	check(s.T, sagamanager.Install(s.Context(), s.pool, definition))
	manager, err := sagamanager.New(s.pool, s.store.Log(), dispatch.ForSagas(b, s.store.Outbox()), sagamanager.Config{Wake: s.store.Wake}, definition)
	check(s.T, err)
	background(s.T, manager.Run)
	dispatcher, err := dispatch.NewDispatcher(s.pool, dispatch.Local(s.store.Outbox()), b, dispatch.Config{Wake: s.store.Wake})
	check(s.T, err)
	background(s.T, dispatcher.Run)
	reaches := func(order, state string, stockVersion int) {
		livetest.Eventually(s.T, "order "+order+" to be "+state, func() bool {
			e, err := admin.Explain(s.Context(), s.pool, "delivery", order)
			if errors.Is(err, admin.ErrNoInstance) {
				return false
			}
			check(s.T, err)
			n := 0
			for _, err := range s.store.ReadStream(s.Context(), eventstore.NewStreamID("stock", order), eventstore.Range{}) {
				check(s.T, err)
				n++
			}
			return string(e.State) == state && n == stockVersion
		})
	}
	for _, order := range []string{"1", "2"} {
		s.mustAppend("order", order, ordered{})
		reaches(order, "running", 1)
	}
	s.daybook("reserve", "saga", "why", "delivery", "1")
	s.daybook("", "saga", "pause", "delivery", "1", "--reason", "review", "--wait")
	s.mustAppend("order", "1", delivered{})
	s.daybook("", "saga", "resume", "delivery", "1", "--reason", "reviewed")
	s.daybook("", "saga", "cancel", "delivery", "2", "--reason", "withdrawn")
	reaches("1", "completed", 1)
	reaches("2", "compensated", 2)
	s.daybook("withdrawn", "saga", "history", "delivery", "2")
	s.daybook("2", "saga", "list", "delivery", "--state", "compensated")
}
