package preflight

import (
	"context"
	"slices"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// lossyBroker is a broker whose audit reports, for every topic, that a setting drops messages.
type lossyBroker struct {
	message.Subscriber
	setting string
}

func (b lossyBroker) Audit(_ context.Context, topic string) ([]Finding, error) {
	return []Finding{{Code: "broker-drops-messages", Subject: topic, Cause: b.setting, Remedy: "remove " + b.setting}}, nil
}

func (f *fixture) withInbox(name, topic string, broker message.Subscriber) option {
	in, err := inboxworker.New(f.Pool, broker, inbox.Config{Name: name, Topic: topic}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
	livetest.Check(f, err)
	return func(r *Release) {
		if r.Program.Inboxes == nil {
			r.Program.Inboxes = map[string]*inboxworker.Inbox{}
		}
		r.Program.Inboxes[name] = in
	}
}

// unusedPool returns a pool that never connects.
func unusedPool(t *testing.T) *pgxpool.Pool {
	pool, err := pgxpool.New(t.Context(), "postgres://127.0.0.1/unused")
	livetest.Check(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func testBrokers(f *fixture) {
	f.Pool = unusedPool(f.T)
	f.passes(f.release(f.withInbox("billing", "orders", struct{ message.Subscriber }{})), "broker settings")
	f.raises(f.release(f.withInbox("billing", "orders", lossyBroker{setting: "a TTL"})), "broker settings", "broker-drops-messages:orders")
}

func TestInboxesOnOneTopicShareAFinding(t *testing.T) {
	t.Parallel()
	f := newFixture(t, unusedPool(t))
	var inboxes []option
	for name, setting := range map[string]string{"audit": "a TTL", "billing": "a TTL", "stock": "a limit"} {
		inboxes = append(inboxes, f.withInbox(name, "orders", lossyBroker{setting: setting}))
	}
	found, err := brokerFindings(t.Context(), f.release(inboxes...).input(f.Target))
	livetest.Check(t, err)
	want := Finding{Code: "broker-drops-messages", Subject: "orders", Cause: "a TTL; a limit", Remedy: "remove a TTL; remove a limit"}
	if !slices.Equal(found, []Finding{want}) {
		t.Errorf("findings %v, want %v", found, want)
	}
}
