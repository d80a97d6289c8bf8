package operations

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// topic returns the name of one of the store's topics. Two shards cannot share one.
func (s *shop) topic(name string) string { return name + "." + s.Shard() }

func (s *shop) inboxTopics() []string { return []string{s.topic("notices"), s.topic("prices")} }

// cleanup has a cleaned part of the outbox.
var cleanup = feature{
	name: "cleanup",
	fill: func(t *tenant) {
		t.outside.advanceTo(-30 * time.Minute)
		_, err := livetest.Engine(t.shop().store(t)).Outbox().Clean(t.Context(), time.Minute)
		t.must(err)
	},
}

// messaging has a relay, an inbox whose dead letter holds back a message, and an inbox of latest values.
var messaging = feature{
	name: "messaging",
	register: func(s *shop) {
		s.PublishRoute(eventstore.Route{Topic: s.topic("deposits"), Types: []string{"account.deposited"}}, s.broker)
		receive := func(ctx context.Context, _ pgx.Tx, m inbox.Message) error {
			text := string(m.Data)
			if s.outside.rejects(text) {
				return errors.New("cannot read " + text)
			}
			s.outside.recordFromTransaction(tenantOf(ctx), "inbox received "+text, "once")
			return nil
		}
		s.Inbox(s.broker, inbox.Config{Name: "notices", Topic: s.topic("notices"), Attempts: 1, Subscriptions: 1}, receive)
		s.Inbox(s.broker, inbox.Config{
			Name: "prices", Topic: s.topic("prices"), Subscriptions: 1, Mode: inbox.Latest,
			Latest: func(m inbox.Message) (string, int64, error) { return m.PartitionKey, int64(m.SchemaVersion), nil },
		}, receive)
	},
	fill: func(t *tenant) {
		t.must(t.publish("notices", "bad notice", 1))
		t.must(t.publish("notices", "held notice", 1))
		t.must(t.publish("prices", "price 2", 2))
	},
	read: func(t *tenant) { t.atInbox().noteLetters("notices") },
	finish: func(t *tenant) {
		t.outside.repair(t.mark("bad notice"))
		t.atInbox().redrive("notices")
	},
	proceed: func(t *tenant) {
		t.note("publish a notice", "done", t.publish("notices", "later notice", 1))
		t.note("publish an outdated price", "done", t.publish("prices", "price 1", 1))
		t.note("publish a new price", "done", t.publish("prices", "price 3", 3))
	},
}

// atInbox returns the tenant as it is on its first shard, if it has moved. An inbox keeps its dead letters.
func (t *tenant) atInbox() *tenant {
	there := *t
	there.shard = cmp.Or(t.movedFrom, t.shard)
	return &there
}

func (t *tenant) publish(topic, text string, version int) error {
	s := t.shop()
	return pgx.BeginFunc(t.ctx(), s.pool, func(tx pgx.Tx) error {
		m := outbox.Message{Topic: s.topic(topic), Key: t.mark("board"), Type: "text", SchemaVersion: version, Data: []byte(t.mark(text))}
		return s.WithTx(tx).Publish(t.ctx(), m)
	})
}

// recordPublished records each event that reaches the broker.
func recordPublished(o *outside, m *message.Message) {
	if m.Metadata.Get("ce_kind") != "event" {
		return
	}
	stream := m.Metadata.Get("ce_subject")
	account := stream[strings.LastIndexAny(stream, "-/")+1:]
	o.record(cmp.Or(m.Metadata.Get("ce_tenant"), firstTenant), "published "+account, "version "+m.Metadata.Get("ce_streamversion"))
}
