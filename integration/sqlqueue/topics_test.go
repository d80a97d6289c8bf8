package sqlqueue

import (
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/integration/internal/topictest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestTopics(t *testing.T) {
	pool := postgrestest.New(t)
	url := postgrestest.URL(pool)
	b := defaults.Broker(t, url)
	topictest.Run(t, b, b.Durable("topics"))
	const offsets = `SELECT count(*)::int FROM pg_attribute WHERE attname = 'offset_acked'`
	if n := livetest.QueryValue[int](t, pool, offsets); n != len(topictest.Topics()) {
		t.Errorf("%d offset tables for %d topics", n, len(topictest.Topics()))
	}
	if n := livetest.QueryValue[int](t, pool, `SELECT count(*)::int FROM "watermill_ledger.postings"`); n != 2 {
		t.Errorf("%d messages under the topic's own name", n)
	}
}

// A truncated table without a comment stays with the topic of its messages, even if another topic is set up first.
func TestExistingTableKeepsItsTopic(t *testing.T) {
	pool := postgrestest.New(t)
	old, added := strings.Repeat("x", 60)+"a", strings.Repeat("x", 60)+"b"
	table := "watermill_" + old
	makeTables(t, postgrestest.URL(pool), old)
	livetest.Exec(t, pool, "COMMENT ON TABLE "+table+" IS NULL")
	livetest.Exec(t, pool, "INSERT INTO "+table+
		" (uuid, metadata, transaction_id) VALUES ('1', json_build_object('ce_topic', $1::text), pg_current_xact_id())", old)
	for _, topic := range []string{added, old} {
		makeTables(t, postgrestest.URL(pool), topic)
		msg := adaptertest.Send(t, defaults.Broker(t, postgrestest.URL(pool)), topic)
		if used := livetest.QueryValue[bool](t, pool, "SELECT count(*) > 0 FROM "+table+" WHERE uuid = $1", msg.UUID); used != (topic == old) {
			t.Errorf("topic %q uses the existing table: %t", topic, used)
		}
	}
}
