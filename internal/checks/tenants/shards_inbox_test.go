package tenants

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// mailSender starts another service, and returns a function that publishes its messages to the topic mail.
func mailSender(t *testing.T, broker message.Publisher) func(tenant, messageType string) {
	pool, cfg := newDatabase(t), moveConfig(t)
	cfg.Tenants, cfg.Relay.HeadTopics = true, []string{"mail"}
	app := daybook.New(pool, cfg)
	t.Cleanup(app.Close)
	app.Relay(broker)
	apptest.Start(t, app)
	return func(tenant, messageType string) {
		ctx := apptest.AddTenant(t, app, tenant)
		livetest.Check(t, pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			return app.WithTx(tx).Publish(ctx, outbox.Message{Topic: "mail", Key: messageType, Type: messageType})
		}))
	}
}

func TestDeletionReachesTheInboxOfAnotherShard(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	ctx, pools := t.Context(), shardsPools{"s1": newDatabase(t), "s2": newDatabase(t)}
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, watermill.NopLogger{})
	t.Cleanup(func() { _ = broker.Close() })
	var log livetest.LogBuffer
	var in *inbox.Inbox
	start := func() (s *daybook.Shards) {
		s = shardsNew(t, pools, func(app *daybook.App) {
			if shardsOrders(app); app.Shard() != "s1" {
				return
			}
			in = app.Inbox(broker, inbox.Config{Name: "mail", Topic: "mail", Attempts: 1, Logger: log.Logger()}, func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
				if m.Type == "store" {
					_, err := tx.Exec(ctx, "SELECT")
					return err
				}
				if m.Type == "poison" {
					return errors.New("cannot be handled")
				}
				_, err := s.Send(ctx, "mailed", apptest.Place{Cents: 1}, bus.WithKey(m.ID.String()))
				return err
			})
		})
		livetest.Check(t, s.Migrate(ctx))
		livetest.Start(t, func(ctx context.Context) error { return s.Run(ctx) })
		return s
	}
	s, publish := start(), mailSender(t, broker)
	for tenant, shard := range map[string]string{"acme": "s2", "acme2": "s2", "missed": "s2", "moved": "s1"} {
		livetest.Check(t, s.Add(ctx, tenant, shard))
		publish(tenant, "poison")
		publish(tenant, "poison")
	}
	livetest.Until(t, pools["s1"], "all messages are blocked", `SELECT count(*) = 8 FROM (SELECT position FROM daybook.held UNION SELECT position FROM daybook.letters) m`)
	livetest.Check(t, s.Move(ctx, "moved", "s2"))
	const ownersSQL = `SELECT tenant COLLATE "C" FROM daybook.letters UNION SELECT tenant FROM daybook.held UNION SELECT daybook.tenant_of(sequence) FROM daybook.parked ORDER BY 1`
	wantOwners := func(want ...string) {
		t.Helper()
		if got := livetest.QueryColumn[string](t, pools["s1"], ownersSQL); !slices.Equal(got, want) {
			t.Errorf("the inbox has messages of %q, want %q", got, want)
		}
	}
	wantDeleted := func(tenant, wantUnchecked string) {
		t.Helper()
		tenants := s.Apps()["s2"].Tenants()
		livetest.Check(t, tenants.Suspend(ctx, tenant, "ops", "test"))
		status, err := tenants.Delete(ctx, tenant, "ops", "test")
		if got := strings.Join(status.Unchecked, "; "); errors.Is(err, daybook.ErrFinding) != (got != "") || !status.Complete() ||
			!strings.Contains(got, wantUnchecked) || wantUnchecked == "" && (got != "" || err != nil) {
			t.Errorf("deleting %s left %q unchecked, %v, want %q", tenant, got, err, wantUnchecked)
		}
	}
	wantDeleted("acme", "")
	wantDeleted("moved", `wrote on shard "s1" before the tenant moved`)
	wantOwners("acme2", "missed")

	// A pruned dead letter leaves only its audit record.
	livetest.Check(t, s.Add(ctx, "pruned", "s2"))
	livetest.Exec(t, pools["s1"], `
INSERT INTO daybook.letter_actions (actor, what, consumer, version, tenant) VALUES ('ops', 'discard', 'mail', 1, 'pruned'), ('ops', 'discard', 'mail', 1, 'acme2')`)
	wantDeleted("pruned", "")
	if got := livetest.QueryColumn[string](t, pools["s1"], "SELECT tenant FROM daybook.letter_actions"); !slices.Equal(got, []string{"acme2"}) {
		t.Errorf("the audit records belong to %q, want only acme2", got)
	}

	// Later messages of a deleted tenant are skipped. Those of a tenant that never existed are not.
	publish("acme", "send")
	publish("acme", "poison")
	publish("unknown", "send")
	livetest.Until(t, pools["s1"], "the inbox has passed all three", `SELECT count(*) = 3 FROM daybook.checkpoints WHERE consumer = 'mail' AND applied > 8`)
	wantOwners("acme2", "missed", "unknown")
	if n := in.Stats().Refused; n < 2 || !strings.Contains(log.String(), "tenant=acme refused=1") {
		t.Errorf("got %d refused messages and the log %q, want both counted and a warning", n, log.String())
	}

	// A shard that fails does not hold up the deletion, and catches up by itself.
	livetest.Exec(t, pools["s1"], `ALTER FUNCTION daybook.purge_inboxes RENAME TO broken`)
	wantDeleted("missed", `shard "s1" may still have`)
	livetest.Exec(t, pools["s1"], `ALTER FUNCTION daybook.broken RENAME TO purge_inboxes`)
	s.Close()
	start()
	livetest.Until(t, pools["s1"], "the workers remove the messages", `SELECT ARRAY(`+ownersSQL+`) = '{acme2,unknown}'`)

	publish("missed", "store")
	livetest.Until(t, pools["s1"], "the inbox has passed the message", `SELECT max(applied) = 12 FROM daybook.checkpoints WHERE consumer = 'mail'`)
	wantOwners("acme2", "unknown")
}
