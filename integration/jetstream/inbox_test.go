package jetstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats-server/v2/server"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/outbox/inbox"
)

const inboxTimeout = time.Minute

// services is a publishing service and a consuming service with an inbox. Each has its own database.
type services struct {
	t                    *testing.T
	url                  string
	publisherDB, inboxDB *pgxpool.Pool
	store                *pgstore.Store
}

// start calls run in a goroutine until stop is called or the test ends.
func (s *services) start(description string, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			s.t.Errorf("%s: %v", description, err)
		}
	})
	s.t.Cleanup(stop)
	return stop
}

func (s *services) startRelay() (stop func()) {
	s.t.Helper()
	p, err := defaults(s.url)
	if err != nil {
		s.t.Fatal(err)
	}
	relay, err := delivery.NewRelay(s.publisherDB, s.store.Outbox(), p, delivery.Config{
		HeadTopics: []string{brokertest.Topic}, Lease: time.Second,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return s.start("relay", func(ctx context.Context) error { return errors.Join(relay.Run(ctx), p.Close()) })
}

func (s *services) startInbox() (stop func()) {
	s.t.Helper()
	b, err := defaults(s.url)
	if err != nil {
		s.t.Fatal(err)
	}
	note := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, "INSERT INTO noted (key, number) VALUES ($1, substring(convert_from($2, 'UTF8') FROM '^[0-9]+')::int)", m.PartitionKey, m.Data)
		return err
	}
	in, err := inboxworker.New(s.inboxDB, b.Durable("stock"), inbox.Config{Name: "stock", Topic: brokertest.Topic, Lease: time.Second, Subscriptions: 4}, note)
	if err != nil {
		s.t.Fatal(err)
	}
	return s.start("inbox", func(ctx context.Context) error { return errors.Join(in.Run(ctx), b.Close()) })
}

// publish enqueues the message with this number for each key. Message 20 of "key-0" exceeds the broker's size limit.
func (s *services) publish(number, keys int) {
	s.t.Helper()
	err := pgx.BeginFunc(s.t.Context(), s.publisherDB, func(tx pgx.Tx) error {
		var all []outbox.Message
		for k := range keys {
			data := fmt.Appendf(nil, "%d ", number)
			if k == 0 && number == 20 {
				data = append(data, bytes.Repeat([]byte("x"), 20_000)...)
			}
			all = append(all, outbox.Message{Topic: brokertest.Topic, Key: fmt.Sprint("key-", k), Type: "order.noted", Data: data})
		}
		return outbox.Enqueue(s.t.Context(), tx, all...)
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.store.Wake()
}

// until waits until a query returns two equal numbers: the actual value and the expected one.
func (s *services) until(description string, pool *pgxpool.Pool, sql string, args ...any) {
	s.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(inboxTimeout); ; <-tick.C {
		var got, want int
		if err := pool.QueryRow(s.t.Context(), sql, args...).Scan(&got, &want); err != nil {
			s.t.Fatalf("%s: %v", sql, err)
		}
		if got == want {
			return
		}
		if time.Now().After(end) {
			s.t.Fatalf("%s: got %d, want %d within %v", description, got, want, inboxTimeout)
		}
	}
}

// The inbox has only the broker, and cannot fill gaps from the outbox. The relay, the inbox and the server are
// restarted, and one message exceeds the broker's size limit. Every other message takes effect once, in the order of
// its key. Only the key of the rejected message is blocked, until its dead letter is discarded.
func TestInbox(t *testing.T) {
	t.Parallel()
	const keys, numbers, refused = 40, 60, 20
	opts := &server.Options{Port: server.RANDOM_PORT, StoreDir: t.TempDir(), MaxPayload: 10_000}
	broker, err := start(opts)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { broker.Close() }()
	s := &services{t: t, url: broker.URL(), publisherDB: postgrestest.New(t), inboxDB: postgrestest.New(t)}
	if s.store, err = pgstore.New(t.Context(), s.publisherDB, pgstore.Config{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.store.Close)
	if _, err := s.inboxDB.Exec(t.Context(), "CREATE TABLE noted (n bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, key text, number int)"); err != nil {
		t.Fatal(err)
	}
	const noted = "SELECT (SELECT count(*)::int FROM noted), $1::int"
	stopRelay, stopInbox := s.startRelay(), s.startInbox()
	for number := 1; number <= numbers; number++ {
		s.publish(number, keys)
		switch {
		case number == 30:
			opts.Port = portOf(t, broker.inner.Addr().String())
			broker.Close()
			if broker, err = start(opts); err != nil {
				t.Fatal(err)
			}
		case number%15 == 0:
			stopRelay()
			stopRelay = s.startRelay()
		case number == 18 || number == 42: // the old inbox's unacknowledged messages are redelivered after AckWait
			s.until("about half is applied", s.inboxDB, "SELECT least(count(*)::int, $1::int), $1::int FROM noted", keys*number/2)
			stopInbox()
			stopInbox = s.startInbox()
		}
	}
	s.until("all unblocked messages are applied", s.inboxDB, noted, keys*numbers-(numbers-refused+1))
	s.until("the inbox holds the blocked key's messages", s.inboxDB, "SELECT count(*)::int, $1::int FROM daybook.held WHERE NOT present", numbers-refused+1)
	letters, err := letteradmin.New(s.publisherDB, deadletter.Config{})
	if err != nil {
		t.Fatal(err)
	}
	page, err := letters.List(t.Context(), deadletter.Filter{State: deadletter.Parked})
	if err != nil || len(page.Letters) != 1 || page.Letters[0].Sequence != "key-0" || page.Letters[0].Attempts != 1 {
		t.Fatalf("got dead letters %+v, %v; want one for key-0 after one attempt", page.Letters, err)
	}
	if _, err := letters.Discard(t.Context(), deadletter.One(page.Letters[0].ID), deadletter.Options{Actor: "ann", Reason: "too large"}); err != nil {
		t.Fatal(err)
	}
	s.until("all messages are applied", s.inboxDB, noted, keys*numbers-1)
	s.until("no key is blocked in the inbox", s.inboxDB, "SELECT (SELECT count(*)::int FROM daybook.held) + (SELECT count(*)::int FROM daybook.parked), 0")
	s.until("no key is blocked in the relay", s.publisherDB, "SELECT count(*)::int, 0 FROM daybook.parked")
	s.until("no message is applied out of order", s.inboxDB, `SELECT count(*)::int, 0 FROM (SELECT number, lag(number) OVER (PARTITION BY key ORDER BY n) AS before FROM noted) x
		WHERE number <= before`)
	s.until("each message is applied once", s.inboxDB, "SELECT count(DISTINCT (key, number))::int, $1::int FROM noted", keys*numbers-1)
	s.until("the discarded message is not applied", s.inboxDB, "SELECT count(*)::int, 0 FROM noted WHERE key = 'key-0' AND number = $1", refused)
	stopRelay()
	stopInbox()
}

func portOf(t *testing.T, address string) (port int) {
	t.Helper()
	_, text, err := net.SplitHostPort(address)
	if err == nil {
		port, err = strconv.Atoi(text)
	}
	if err != nil {
		t.Fatal(err)
	}
	return port
}
