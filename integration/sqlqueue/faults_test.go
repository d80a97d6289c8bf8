package sqlqueue

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

// cluster is a separate PostgreSQL server with a superuser's pool.
type cluster struct {
	server
	pool *pgxpool.Pool
	t    *testing.T
}

func start(t *testing.T) cluster {
	s := serve(t)
	pool, err := pgxpool.New(t.Context(), s.URL())
	livetest.Check(t, err)
	t.Cleanup(pool.Close)
	return cluster{s, pool, t}
}

func (c cluster) broker() outbox.Broker { return defaults.Broker(c.t, c.URL()) }

// user returns the URL of a new user with the given grants.
func (c cluster) user(name string, grants ...string) string {
	livetest.Exec(c.t, c.pool, "CREATE USER "+name+" PASSWORD 'secret'")
	for _, grant := range grants {
		livetest.Exec(c.t, c.pool, "GRANT "+grant+" TO "+name)
	}
	u, err := url.Parse(c.URL())
	livetest.Check(c.t, err)
	u.User = url.UserPassword(name, "secret")
	return u.String()
}

func (c cluster) consumer(topic string) string {
	return c.user("reader_"+topic, "SELECT ON watermill_"+topic, "SELECT, INSERT, UPDATE ON watermill_offsets_"+topic)
}

func (c cluster) producer(topic string) string {
	return c.user("writer_"+topic, "INSERT ON watermill_"+topic, "USAGE ON watermill_"+topic+"_offset_seq")
}

func TestFaults(t *testing.T) {
	t.Parallel()
	c := start(t)
	adaptertest.Faults(t, adaptertest.Server{
		Open: defaults, URL: c.URL(),
		Consumer: func(_ *testing.T, topic, _ string) string { return c.consumer(topic) },
		Refusals: []adaptertest.Refusal{
			{Name: "acl", Cause: "permission denied", Prepare: func(t *testing.T, topic string) (string, func(bool)) {
				return c.consumer(topic), func(refused bool) {
					livetest.Exec(t, c.pool, map[bool]string{
						true: "REVOKE SELECT ON watermill_" + topic + " FROM reader_" + topic, false: "GRANT SELECT ON watermill_" + topic + " TO reader_" + topic,
					}[refused])
				}
			}},
			{Name: "password", Cause: "password authentication failed", Prepare: func(t *testing.T, topic string) (string, func(bool)) {
				return c.consumer(topic), func(refused bool) {
					livetest.Exec(t, c.pool, "ALTER USER reader_"+topic+" PASSWORD "+map[bool]string{true: "'other'", false: "'secret'"}[refused])
					livetest.Exec(t, c.pool, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1", "reader_"+topic)
				}
			}},
		},
		Foreign: func(t *testing.T, topic string) int {
			return int(livetest.Exec(t, c.pool, `
INSERT INTO watermill_`+topic+` (uuid, payload, metadata, transaction_id)
SELECT n, CASE WHEN n > 1 THEN '\x00ff'::bytea END, metadata, pg_current_xact_id()
  FROM unnest(ARRAY[NULL, 'null', '{"hello": 1}', '[1]', '"text"', '{"\u0000": "\u0000"}']::json[]) WITH ORDINALITY u(metadata, n)`))
		},
	})
}

func TestWaitingSubscriberBlocksNoOther(t *testing.T) {
	t.Parallel()
	c := start(t)
	b := c.broker()
	adaptertest.Expect(t, adaptertest.Subscribe(t, b.Durable("stock"), "orders"), adaptertest.Send(t, b, "orders"))
	const holding = `SELECT count(*) FROM pg_stat_activity WHERE state = 'idle in transaction' AND (backend_xid IS NOT NULL OR backend_xmin IS NOT NULL)`
	if n := livetest.QueryValue[int](t, c.pool, holding); n != 0 {
		t.Errorf("%d waiting transactions hold an ID or a snapshot", n)
	}
	adaptertest.RoundTrip(t, b, "invoices")
}

// The handler outlasts the group's lock, and the server's limit for idle transactions.
func TestSlowMessageIsDeliveredOnce(t *testing.T) {
	t.Parallel()
	c := start(t)
	livetest.Exec(t, c.pool, "ALTER DATABASE postgres SET idle_in_transaction_session_timeout = '5s'")
	b := c.broker()
	first, second := adaptertest.Send(t, b, "orders"), adaptertest.Send(t, b, "orders")
	messages := adaptertest.Subscribe(t, b.Durable("stock"), "orders")
	held := adaptertest.Expect(t, messages, first)
	livetest.Until(t, c.pool, "the lock is released", `SELECT NOT EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory')`)
	held.Ack()
	adaptertest.Expect(t, messages, second).Ack()
}

func TestMembersShareMessages(t *testing.T) {
	t.Parallel()
	b := start(t).broker()
	one, other := adaptertest.Subscribe(t, b.Durable("stock"), "orders"), adaptertest.Subscribe(t, b.Durable("stock"), "orders")
	for range 5 {
		for _, want := range adaptertest.SendN(t, b, "orders", 30) {
			var got *message.Message
			select {
			case got = <-one:
			case got = <-other:
			case <-time.After(livetest.Timeout):
			}
			if got == nil || got.UUID != want.UUID {
				t.Fatalf("received %+v, want %s", got, want.UUID)
			}
			got.Ack()
		}
	}
}

func TestSettingsThatLoseMessages(t *testing.T) {
	t.Parallel()
	c := start(t)
	makeTables(t, c.URL(), "orders")
	livetest.Exec(t, c.pool, `
ALTER DATABASE postgres SET synchronous_commit = off;
CREATE TABLE commits (mode text);
CREATE FUNCTION record() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN INSERT INTO commits VALUES (current_setting('synchronous_commit')); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER record AFTER INSERT ON watermill_orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION record()`)
	lossy := adaptertest.With(sqlqueue.New, sqlqueue.Config{AllowDataLoss: true})
	adaptertest.Send(t, defaults.Broker(t, c.producer("orders")), "orders")
	adaptertest.Send(t, lossy.Broker(t, c.URL()), "orders")
	if got := fmt.Sprint(livetest.QueryColumn[string](t, c.pool, "SELECT mode FROM commits")); got != "[local off]" {
		t.Errorf("synchronous_commit was %s, want [local off]", got)
	}

	livetest.Exec(t, c.pool, "ALTER TABLE watermill_orders SET UNLOGGED")
	b := c.broker()
	adaptertest.RoundTrip(t, b, "orders")
	adaptertest.ExpectSubscribeError(t, b.Durable("stock"), "orders", "is unlogged")
	adaptertest.RoundTrip(t, lossy.Broker(t, c.URL()), "orders")
	if got := adaptertest.Audit(t, b, "orders"); !strings.Contains(got, "is unlogged") || !strings.Contains(got, "fsync=off") {
		t.Errorf("findings: %q", got)
	}
}

func TestMissingRightsAreNamed(t *testing.T) {
	t.Parallel()
	c := start(t)
	makeTables(t, c.URL(), "orders")
	adaptertest.ExpectSubscribeError(t, defaults.Broker(t, c.producer("orders")), "orders", "permission denied")
	watcher := defaults.Broker(t, c.user("watcher", "SELECT ON watermill_orders"))
	adaptertest.ExpectSubscribeError(t, watcher.Durable("stock"), "orders", `UPDATE on "watermill_offsets_orders"`)
	adaptertest.Expect(t, adaptertest.Subscribe(t, watcher, "orders"), adaptertest.Send(t, c.broker(), "orders")).Ack()
}
