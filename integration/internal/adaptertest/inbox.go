package adaptertest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// pipeline is a relay and the inbox "stock", each with its own database.
type pipeline struct {
	t         *testing.T
	topic     string
	publisher *pgxpool.Pool
	store     *pgstore.Store
	consumer  *pgxpool.Pool
	inbox     *inboxworker.Inbox
	sent      int
}

func startPipeline(t *testing.T, b outbox.Broker, topic string) *pipeline {
	p := &pipeline{t: t, topic: topic, publisher: postgrestest.New(t), consumer: postgrestest.New(t)}
	p.store = livetest.Store(t, p.publisher, pgstore.Config{})
	relay, err := delivery.NewRelay(p.publisher, p.store.Outbox(), b, delivery.Config{})
	check(t, err)
	livetest.Start(t, relay.Run)
	livetest.Exec(t, p.consumer, "CREATE TABLE seen (data text PRIMARY KEY)")
	p.inbox, err = inboxworker.New(p.consumer, b, inbox.Config{Name: "stock", Topic: topic, RetryBase: time.Millisecond, RetryCap: time.Millisecond},
		func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, "INSERT INTO seen VALUES ($1)", string(m.Data))
			return err
		})
	check(t, err)
	livetest.Start(t, p.inbox.Run)
	return p
}

func (p *pipeline) publish(n int) {
	check(p.t, pgx.BeginFunc(p.t.Context(), p.publisher, func(tx pgx.Tx) (err error) {
		for end := p.sent + n; p.sent < end && err == nil; p.sent++ {
			err = outbox.Enqueue(p.t.Context(), tx, outbox.Message{Topic: p.topic, Key: fmt.Sprint(p.sent % 5), Type: "noted", Data: fmt.Append(nil, p.sent)})
		}
		return err
	}))
	p.store.Wake()
}

// expect waits until the inbox has applied all messages and has stored the given number of dead letters.
func (p *pipeline) expect(deadLetters int) {
	p.t.Helper()
	const format = "%d applied, %d dead letters"
	got := func() string {
		return fmt.Sprintf(format,
			livetest.QueryValue[int](p.t, p.consumer, "SELECT count(*) FROM seen"), livetest.QueryValue[int](p.t, p.consumer, "SELECT count(*) FROM daybook.letters"))
	}
	want := fmt.Sprintf(format, p.sent, deadLetters)
	livetest.Eventually(p.t, want, func() bool { return got() == want }, got, func() string { return p.inbox.Health(p.t.Context()).Reason })
}

// InboxOutage fails the transactions of the inbox "stock" while messages are published. It checks that the broker does
// not redeliver for each failure, and that all messages take effect afterwards.
func InboxOutage(t *testing.T, b outbox.Broker, topic string) {
	p := startPipeline(t, b, topic)
	p.publish(5)
	p.expect(0)
	livetest.Exec(t, p.consumer, `
CREATE SEQUENCE failures;
CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('failures'); RAISE cannot_connect_now; END $$;
CREATE TRIGGER outage BEFORE INSERT ON seen EXECUTE FUNCTION fail()`)
	p.publish(25)
	failures := func(n int) (received int64) {
		livetest.Until(t, p.consumer, "the inbox tries again", "SELECT is_called AND last_value >= $1 FROM failures", n)
		return p.inbox.Stats().Received
	}
	if before, after := failures(2), failures(5); after != before {
		t.Errorf("the broker delivered %d more messages during the outage", after-before)
	}
	livetest.Exec(t, p.consumer, "DROP TRIGGER outage ON seen")
	p.expect(0)
}

func (s Server) foreignMessages(t *testing.T) {
	const topic = "faultforeign"
	b := s.Open.Broker(t, s.URL)
	p := startPipeline(t, b, topic)
	p.publish(5)
	p.expect(0)
	plain := Subscribe(t, b, topic)
	foreign := s.Foreign(t, topic)
	p.publish(20)
	last := brokertest.Message(1) // foreign to the inbox too
	check(t, b.Publish(topic, last))
	ExpectAll(t, plain, last)
	p.expect(foreign + 1)
}
