package sqlqueue

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/sqlqueue"
)

// overtake uses up transaction IDs until this cluster's counter is well ahead of the other's.
func (c cluster) overtake(other cluster) {
	target := livetest.QueryValue[int64](c.t, other.pool, "SELECT pg_current_xact_id()::text::bigint") + 1000
	livetest.Exec(c.t, c.pool, fmt.Sprintf("DO $$ BEGIN WHILE pg_current_xact_id()::text::bigint < %d LOOP COMMIT; END LOOP; END $$", target))
}

// dump copies the tables of a topic to another cluster with pg_dump.
func (c cluster) dump(topic string, to cluster) {
	run := func(input []byte, program string, args ...string) []byte {
		var stderr bytes.Buffer
		cmd := exec.CommandContext(c.t.Context(), filepath.Join(c.Binaries().Dir, program), args...)
		cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
		output, err := cmd.Output()
		if err != nil {
			c.t.Fatalf("%s: %v: %s", program, err, &stderr)
		}
		return output
	}
	run(run(nil, "pg_dump", "-Fc", "-t", "watermill_"+topic, "-t", "watermill_offsets_"+topic, c.URL()), "pg_restore", "-d", to.URL())
}

// expectInOrder checks that s receives exactly the wanted messages in order, and then closes s.
func expectInOrder(t *testing.T, s message.Subscriber, topic string, want ...[]*message.Message) {
	t.Helper()
	messages := adaptertest.Subscribe(t, s, topic)
	for _, msg := range slices.Concat(want...) {
		adaptertest.Expect(t, messages, msg).Ack()
	}
	livetest.Check(t, s.Close())
}

func TestMove(t *testing.T) {
	t.Parallel()
	from, to := start(t), start(t)
	// prepare fills a topic with two batches, of which the group "stock" has read the first.
	prepare := func(t *testing.T, topic string) (read, unread []*message.Message) {
		from.overtake(to)
		b := defaults.Broker(t, from.URL())
		read = adaptertest.SendN(t, b, topic, 5)
		stock := b.Durable("stock")
		messages := adaptertest.Subscribe(t, stock, topic)
		for _, msg := range read {
			adaptertest.Expect(t, messages, msg).Ack()
		}
		livetest.Until(t, from.pool, "the acknowledgements are stored", fmt.Sprintf(
			`SELECT EXISTS (SELECT FROM watermill_offsets_%s WHERE offset_acked = (SELECT max("offset") FROM watermill_%[1]s))`, topic))
		livetest.Check(t, stock.Close())
		return read, adaptertest.SendN(t, b, topic, 5)
	}
	complete := func(t *testing.T, url, topic string, read, unread, later []*message.Message) {
		t.Helper()
		b := defaults.Broker(t, url)
		expectInOrder(t, b.Durable("stock"), topic, unread, later)
		expectInOrder(t, b.Durable("new"), topic, read, unread, later)
		adaptertest.Expect(t, adaptertest.Subscribe(t, b, topic), adaptertest.Send(t, defaults.Broker(t, to.URL()), topic)).Ack()
	}

	t.Run("to a lower counter", func(t *testing.T) {
		read, unread := prepare(t, "lower")
		from.dump("lower", to)
		later := adaptertest.SendN(t, defaults.Broker(t, to.URL()), "lower", 10)
		complete(t, to.consumer("lower"), "lower", read, unread, later)
	})
	t.Run("to a higher counter", func(t *testing.T) {
		read, unread := prepare(t, "higher")
		to.overtake(from)
		from.dump("higher", to)
		later := adaptertest.SendN(t, defaults.Broker(t, to.producer("higher")), "higher", 10)
		complete(t, to.consumer("higher"), "higher", read, unread, later) // neither user has the right to renumber
	})
	t.Run("written to before renumbering, until the counter has passed", func(t *testing.T) {
		read, unread := prepare(t, "passed")
		from.dump("passed", to)
		blind := defaults.Broker(t, to.producer("passed"))
		later := adaptertest.SendN(t, blind, "passed", 5)
		to.overtake(from)
		later = append(later, adaptertest.SendN(t, blind, "passed", 5)...)
		livetest.Exec(t, to.pool, "VACUUM (FULL, FREEZE) watermill_passed, watermill_offsets_passed")
		adaptertest.ExpectSubscribeError(t, defaults.Broker(t, to.consumer("passed")).Durable("stock"), "passed", "another cluster")
		complete(t, to.URL(), "passed", read, unread, later)
	})
	t.Run("with all messages deleted", func(t *testing.T) {
		prepare(t, "empty")
		livetest.Exec(t, from.pool, "DELETE FROM watermill_empty")
		from.dump("empty", to)
		complete(t, to.URL(), "empty", nil, nil, adaptertest.SendN(t, defaults.Broker(t, to.URL()), "empty", 10))
	})
	t.Run("with the read messages deleted", func(t *testing.T) {
		_, unread := prepare(t, "pruned")
		const prune = `DELETE FROM watermill_pruned
 WHERE (transaction_id, "offset") <= ALL (SELECT last_processed_transaction_id, offset_acked FROM watermill_offsets_pruned)`
		livetest.Exec(t, from.pool, prune)
		from.dump("pruned", to)
		complete(t, to.URL(), "pruned", nil, unread, adaptertest.SendN(t, defaults.Broker(t, to.URL()), "pruned", 10))
	})
	t.Run("without the sequence, as by logical replication", func(t *testing.T) {
		prepare(t, "reset")
		livetest.Exec(t, from.pool, "TRUNCATE watermill_reset RESTART IDENTITY")
		from.dump("reset", to)
		complete(t, to.URL(), "reset", nil, nil, adaptertest.SendN(t, defaults.Broker(t, to.producer("reset")), "reset", 10))
	})
	t.Run("twice", func(t *testing.T) {
		read, unread := prepare(t, "twice")
		from.dump("twice", to)
		to.overtake(from)
		unread = append(unread, adaptertest.SendN(t, defaults.Broker(t, to.URL()), "twice", 3)...)
		livetest.Exec(t, from.pool, "DROP TABLE watermill_twice, watermill_offsets_twice")
		to.dump("twice", from)
		b := defaults.Broker(t, from.URL())
		later := adaptertest.SendN(t, b, "twice", 3)
		expectInOrder(t, b.Durable("stock"), "twice", unread, later)
		expectInOrder(t, b.Durable("new"), "twice", read, unread, later)
	})
	t.Run("without the right to renumber", func(t *testing.T) {
		prepare(t, "denied")
		from.dump("denied", to)
		b := defaults.Broker(t, to.user("appender", "SELECT, INSERT ON watermill_denied", "USAGE ON watermill_denied_offset_seq"))
		brokertest.Refused(t, b, "denied", brokertest.Message(1), "SELECT and UPDATE", b.Classify, eventstore.Environment)
		adaptertest.ExpectSubscribeError(t, b, "denied", "another cluster")
	})
	t.Run("under running subscribers", func(t *testing.T) {
		_, unread := prepare(t, "live")
		var current atomic.Pointer[pgx.ConnConfig]
		current.Store(from.pool.Config().ConnConfig)
		b := adaptertest.With(sqlqueue.New, sqlqueue.Config{Configure: func(cfg *pgxpool.Config) {
			cfg.ConnConfig.RuntimeParams["application_name"] = "live"
			cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
				server := current.Load()
				c.Port, c.Password, c.Fallbacks = server.Port, server.Password, nil
				return nil
			}
		}}).Broker(t, from.URL())
		plain, durable := adaptertest.Subscribe(t, b, "live"), adaptertest.Subscribe(t, b.Durable("stock"), "live")
		adaptertest.ExpectAll(t, durable, unread...)
		from.dump("live", to)
		current.Store(to.pool.Config().ConnConfig)
		livetest.Eventually(t, "the broker has left the old server", func() bool {
			return livetest.Exec(t, from.pool, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'live'") == 0
		})
		// Each terminated connection fails one more call. Without a durable name, only messages after the move arrive.
		var sent []*message.Message
		livetest.Eventually(t, "the subscription without a name continues", func() bool {
			if msg := brokertest.Message(1); b.Publish("live", msg) == nil {
				sent = append(sent, msg)
			}
			select {
			case got, open := <-plain:
				return open && got.Ack() && slices.ContainsFunc(sent, got.Equals)
			default:
				return false
			}
		})
		adaptertest.ExpectAll(t, durable, sent...)
	})
}
