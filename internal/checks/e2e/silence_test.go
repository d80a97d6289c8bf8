package e2e_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/schedule"
)

// silencer is a proxy that can stop forwarding for its open connections, without closing either side.
type silencer struct {
	pool       *pgxpool.Pool
	generation atomic.Int32 // only the connections of the current generation are served
}

func (s *silencer) silence() { s.generation.Add(1) }

// newSilencer proxies the database of direct. As a pooler, it announces process IDs of its own.
func newSilencer(t *testing.T, direct *pgxpool.Pool, pooler bool) *silencer {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	livetest.Check(t, err)
	s := new(silencer)
	cfg := direct.Config()
	network, address := pgconn.NetworkAddress(cfg.ConnConfig.Host, cfg.ConnConfig.Port)
	cfg.ConnConfig.Host = "127.0.0.1"
	cfg.ConnConfig.Port = uint16(listener.Addr().(*net.TCPAddr).Port)
	cfg.ConnConfig.Fallbacks = nil
	cfg.ConnConfig.TLSConfig = nil
	s.pool = livetest.Connect(t, cfg)

	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	t.Cleanup(func() { cancel(); listener.Close(); all.Wait() })
	all.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial(network, address)
			if err != nil {
				client.Close()
				continue
			}
			context.AfterFunc(ctx, func() { client.Close(); server.Close() })
			generation := s.generation.Load()
			all.Go(func() { s.forward(server, client, generation) })
			all.Go(func() {
				if pooler {
					hideProcessID(client, server)
				}
				s.forward(client, server, generation)
			})
		}
	})
	return s
}

func (s *silencer) forward(to, from net.Conn, generation int32) {
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		if s.generation.Load() != generation {
			return
		}
		if _, writeErr := to.Write(buffer[:n]); err != nil || writeErr != nil {
			to.Close()
			return
		}
	}
}

// hideProcessID forwards the server's messages up to BackendKeyData, in which it changes the process ID.
func hideProcessID(client io.Writer, server io.Reader) {
	for header := make([]byte, 5); header[0] != 'K'; {
		if _, err := io.ReadFull(server, header); err != nil {
			return
		}
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(server, body); err != nil {
			return
		}
		if header[0] == 'K' {
			body[0] ^= 0x40
		}
		_, _ = client.Write(append(header, body...)) // forward notices a closed client
	}
}

func TestWorkersRecoverFromSilentConnections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	direct := pgtest.New(t)
	livetest.Exec(t, direct, "CREATE TABLE seen (worker text, id text, PRIMARY KEY (worker, id))")
	proxy := newSilencer(t, direct, false)
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	var log livetest.LogBuffer
	var lastFiring atomic.Int64
	silenceOnce := sync.OnceFunc(proxy.silence)
	see := func(ctx context.Context, tx pgx.Tx, worker, id string) error {
		_, err := tx.Exec(ctx, "INSERT INTO seen VALUES ($1, $2)", worker, id)
		return err
	}
	cfg := oneAttempt()
	cfg.Lease = 2 * time.Second
	cfg.Logger = log.Logger()
	app := daybook.New(proxy.pool, cfg)
	t.Cleanup(app.Close)
	apptest.RegisterShop(app)
	app.Project(projection.Projection{Name: "seen", Version: 1, ForeignTables: true, Effects: projection.FromBeginning, Events: apptest.Events, Handlers: []projection.Handler{
		projection.Handle(func(ctx context.Context, tx pgx.Tx, e projection.Event[apptest.Placed]) error {
			err := see(ctx, tx, "projection", e.Stream.ID)
			if e.Stream.ID == "during" { // the silent session keeps the lock of this row
				silenceOnce()
			}
			return err
		}),
	}})
	killerFlow(app, func(_ killerState, fx *saga.Effects) { fx.After("due", time.Millisecond) },
		saga.ReactTimer("due", func(s killerState, fx *saga.Effects) killerState { fx.Complete(); return s }))
	app.Publish("orders", broker)
	app.Inbox(broker, inbox.Config{Name: "mail", Topic: "orders"}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		return see(ctx, tx, m.Type, m.Stream.ID)
	})
	app.Schedule(schedule.Job{Name: "job", Cron: "* * * * * *", Missed: schedule.Once, Run: func(context.Context, schedule.Firing) error {
		lastFiring.Store(time.Now().UnixNano())
		return nil
	}})
	apptest.Start(t, app)

	sender := apptest.New(t, direct, func(app *daybook.App) { apptest.RegisterOrders(app); app.Publish("orders", nil) }, daybook.API)
	startWork := func(id string) {
		_, err := sender.Enqueue(t.Context(), id, apptest.Place{Cents: 1})
		livetest.Check(t, err)
		livetest.Check(t, sender.Erasures().Start(t.Context(), erasure.Request{Subject: id, Actor: "test", Reason: "test"}))
	}
	awaitWork := func(orders int) {
		began := time.Now()
		for _, worker := range [][2]string{
			{"the dispatcher", "count(*) = $1 FROM daybook.events WHERE type = 'order.placed'"},
			{"the projection", "count(*) = $1 FROM seen WHERE worker = 'projection'"},
			{"sagas and timers", "count(ended_at) = 2 * $1 FROM daybook.sagas"},
			{"the relay and the inbox", "count(*) = $1 FROM seen WHERE worker = 'order.shipped'"},
			{"erasures", "count(completed_at) = $1 FROM daybook.erasures"},
		} {
			livetest.Until(t, direct, worker[0]+" did the work", "SELECT "+worker[1], orders)
			t.Logf("%s: done after %s", worker[0], time.Since(began))
		}
		livetest.Eventually(t, "the job runs", func() bool { return lastFiring.Load() > began.UnixNano() }, log.String)
	}
	startWork("before")
	awaitWork(1)
	startWork("during")
	livetest.Eventually(t, "the connections are silent", func() bool { return proxy.generation.Load() > 0 })
	startWork("after")
	awaitWork(3)
	livetest.Eventually(t, "the listener recovers", func() bool { return strings.Contains(log.String(), "listening for notifications again") }, log.String)
	if n := livetest.QueryValue[int](t, direct, "SELECT count(*) FROM daybook.letters"); n > 0 {
		t.Errorf("the silence caused %d dead letters:\n%s", n, log.String())
	}
}

func TestLongStatementsAreNotMistakenForSilence(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const lease = 1500 * time.Millisecond
	for name, pooler := range map[string]bool{"direct": false, "behind a pooler": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			direct := pgtest.New(t)
			livetest.Exec(t, direct, `
CREATE TABLE copied (n int);
CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(1.5); RETURN NULL; END';
CREATE TRIGGER slowly AFTER INSERT ON copied EXECUTE FUNCTION slowly()`)
			proxy := newSilencer(t, direct, pooler)
			// An inline handler runs on a watched connection, and has no lease to lose on a slow machine.
			var slow atomic.Bool
			work := func(ctx context.Context, tx pgx.Tx, _ projection.Event[apptest.Placed]) error {
				if !slow.Load() {
					return nil
				}
				if _, err := tx.Exec(ctx, "SELECT pg_sleep($1)", lease.Seconds()); err != nil {
					return err
				}
				_, err := tx.CopyFrom(ctx, pgx.Identifier{"copied"}, []string{"n"}, pgx.CopyFromSlice(1, func(int) ([]any, error) {
					time.Sleep(2 * lease) // the input under test: a source that is slower than the watchdog's patience
					return []any{1}, nil
				}))
				return err
			}
			cfg := oneAttempt()
			cfg.Lease = lease
			cfg.Store = postgres.Config{SessionPooler: pooler}
			app := daybook.New(proxy.pool, cfg)
			app.Project(whilePlacing(work))
			t.Cleanup(app.Close)
			apptest.RegisterOrders(app)
			livetest.Check(t, app.Migrate(t.Context()))
			store, err := app.Open(t.Context())
			livetest.Check(t, err)

			slow.Store(true)
			_, err = store.Append(t.Context(), placedWrite(t, "slow"))
			livetest.Check(t, err)

			slow.Store(false)
			proxy.silence()
			ctx, cancel := context.WithTimeout(t.Context(), livetest.Timeout)
			defer cancel()
			// The pool may replace the silent connection itself, if its ping fails.
			if _, err := store.Append(ctx, placedWrite(t, "silent")); err != nil && !errors.Is(err, eventstore.ErrUnavailable) {
				t.Errorf("an append on a silent connection returned %v, want ErrUnavailable", err)
			}
			_, err = store.Append(ctx, placedWrite(t, "silent"))
			livetest.Check(t, err)
		})
	}
}
