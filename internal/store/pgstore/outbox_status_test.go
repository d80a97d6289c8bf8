package pgstore_test

import (
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// Status lists the relay like any other consumer. Its backlog includes messages that have no event.
func TestStatusShowsTheRelay(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, manyEvents(5)...))
	subscribe(t, pool, "outbox-relay", "", 3)
	status := func() postgres.ConsumerStatus {
		t.Helper()
		st, err := store.Status(t.Context())
		if err != nil || len(st.Consumers) != 1 {
			t.Fatalf("got %+v, %v, want one consumer", st, err)
		}
		return st.Consumers[0]
	}
	if c := status(); c.Kind != "relay" || c.Consumer != "outbox-relay" || c.Positions != 2 || c.Applied.Ordinal() != 3 || time.Since(c.Oldest) > time.Hour {
		t.Errorf("got %+v, want the relay at position 3, 2 positions behind", c)
	}
	setCheckpoint(t, pool, "outbox-relay", 5)
	if c := status(); !c.Oldest.IsZero() || c.Positions != 0 {
		t.Errorf("got %+v, want no backlog", c)
	}
	insertMessage(t, pool, "commands", "k", "x")
	if c := status(); c.Oldest.IsZero() || c.Positions != 1 {
		t.Errorf("standalone message: got %+v, want a backlog of 1", c)
	}
}

// Status lists each relay segment with the oldest unsent message of its partitions. Health reports a missing relay once
// a message has waited for too long.
func TestHealthReportsMissingRelay(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	health := func() eventstore.Health {
		t.Helper()
		h := store.Health(t.Context())
		if len(h.Parts) != 1 || h.Parts[0].Component != "relay" {
			t.Fatalf("got %+v, want one part, for the relay", h)
		}
		if !h.Ready {
			t.Errorf("the store is not ready: %+v", h)
		}
		return h.Parts[0]
	}
	if h := store.Health(t.Context()); len(h.Parts) != 0 {
		t.Errorf("before any relay has run: got %+v, want no parts", h)
	}
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind, state) VALUES ('outbox-relay', 3, 'inbox', 'stopped')`)
	if h := store.Health(t.Context()); len(h.Parts) != 0 {
		t.Errorf("an inbox has the relay's name: got %+v, want no parts", h)
	}
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('outbox-relay', 2, 'relay')`)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition)
		SELECT 'outbox-relay', 2, i, i * 16, i * 16 + 15 FROM generate_series(0, 3) i`)
	if h := health(); !h.Ready || h.State != "running" || h.Reason != "" {
		t.Errorf("empty outbox: got %+v, want running", h)
	}
	const insert = `INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, content_type, data, recorded_at)
		SELECT p, p, $1, 't', 'k', gen_random_uuid(), 'test.sent', 'text/plain', '', clock_timestamp() - make_interval(secs => $2::int)
		  FROM (SELECT nextval('daybook.log_position') AS p FROM generate_series(1, $3::int)) x`
	mustExec(t, pool, insert, 5, 10, 2000) // another segment has a backlog
	if h := health(); !h.Ready || !strings.Contains(h.Reason, "has waited for 1") {
		t.Errorf("short wait: got %+v, want ready, with the wait as the reason", h)
	}
	mustExec(t, pool, insert, 40, 3600, 1)
	h := health()
	if h.Ready || h.State != "no owner" || time.Since(h.Since) < time.Hour || !strings.Contains(h.Reason, "no relay owns 4 of 4 segments (the first is 0)") ||
		!strings.Contains(h.Reason, "has waited for 1h0m") {
		t.Errorf("one-hour wait: got %+v, want state \"no owner\"", h)
	}
	mustExec(t, pool, `UPDATE daybook.segments SET owner = 'host/1/a', expires_at = clock_timestamp() + interval '1 hour' WHERE segment = 2`)
	if h := health(); !h.Ready || !strings.Contains(h.Reason, "has waited for 1h0m") {
		t.Errorf("segment has an owner: got %+v, want ready", h)
	}
	mustExec(t, pool, `DELETE FROM daybook.consumers WHERE kind = 'inbox'`)
	st, err := store.Status(t.Context())
	if err != nil || len(st.Consumers) != 4 {
		t.Fatalf("got %+v, %v, want 4 segments", st, err)
	}
	for i, c := range st.Consumers {
		age := time.Since(c.Oldest)
		if c.Segment != i || c.Positions != 2001 || (c.Owner != "") != (i == 2) ||
			i == 0 && (age < 10*time.Second || age > time.Minute) || i == 2 && age < time.Hour || i%2 == 1 && !c.Oldest.IsZero() {
			t.Errorf("segment %d: unexpected status %+v, oldest message %v old", i, c, age)
		}
	}
	mustExec(t, pool, `UPDATE daybook.consumers SET state = 'stopped', reason = 'because'`)
	if h := health(); h.Ready || h.State != "stopped" || h.Reason != "because" {
		t.Errorf("stopped relay: got %+v, want state \"stopped\" with its reason", h)
	}
}

func TestCheckComparesTheOutbox(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	id := eventstore.NewStreamID("order", "1")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1x!"), newEvent("2x")), eventstore.To(newStream("bill"), eventstore.NoStream, manyEvents(3)...))
	insertMessage(t, pool, "commands", "k", "x")
	check := func(limit, want int, part string) {
		t.Helper()
		defects, err := store.Check(t.Context(), limit)
		if err != nil || len(defects) != want || want > 0 && !strings.Contains(defects[len(defects)-1].String(), part) {
			t.Errorf("got defects %v, %v, want %d", defects, err, want)
		}
	}
	check(10, 0, "")
	for i, change := range []string{"to_version = 3", "last_position = last_position + 1", "from_version = 2", "partition = 63 - partition"} {
		mustExec(t, pool, `CREATE TABLE kept AS SELECT * FROM daybook.outbox WHERE topic = 'all' AND stream_id = 'order-1'`)
		mustExec(t, pool, `UPDATE daybook.outbox SET `+change+` WHERE topic = 'all' AND stream_id = 'order-1'`)
		check(10, 1, "topic all")
		if i == 0 {
			mustExec(t, pool, `UPDATE daybook.outbox SET to_version = 9 WHERE topic = 'some' AND stream_id = 'order-1'`)
			check(10, 2, "topic some")
			check(1, 1, "topic all")
			mustExec(t, pool, `UPDATE daybook.outbox SET to_version = 2 WHERE topic = 'some' AND stream_id = 'order-1'`)
		}
		mustExec(t, pool, `DELETE FROM daybook.outbox WHERE topic = 'all' AND stream_id = 'order-1'`)
		mustExec(t, pool, `INSERT INTO daybook.outbox SELECT * FROM kept`)
		mustExec(t, pool, `DROP TABLE kept`)
	}
	check(10, 0, "")
}
