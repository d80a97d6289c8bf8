package trickletest

import (
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
)

// Verify lets the nodes finish, stops them, and compares the views, the saga's steps and the messages with the log.
func (r *Run) Verify() {
	t := r.t
	r.settle()
	r.ReadEverywhere()
	r.settle()
	for i := range r.nodes {
		r.Stop(i)
	}
	if r.cfg.Loss > 0 && r.missed == 0 {
		t.Error("no notification was lost")
	}
	for _, fault := range livetest.QueryColumn[string](t, r.cfg.DB, faultsSQL) {
		t.Error(fault)
	}
	lost := livetest.QueryColumn[string](t, r.cfg.DB, "SELECT unnest($1::text[]) EXCEPT SELECT actor FROM daybook.events", r.acknowledged)
	if want := r.cfg.Faults == LostCommits; want != (len(lost) > 0) {
		t.Errorf("the log lacks the acknowledged writes %q; want a loss: %t", lost, want)
	}
	r.verifyMessages()
}

// ReadEverywhere makes each node read a write of each node by its token. After a crash, it repeats the calls that fail.
func (r *Run) ReadEverywhere() {
	for _, writer := range r.nodes {
		for _, reader := range r.nodes {
			var err error
			livetest.Eventually(r.t, "a write and its read succeed", func() bool {
				err = r.send(r.drawPosting(), writer, reader)
				return err == nil || r.cfg.Faults == CleanStops
			}, func() string { return err.Error() })
			livetest.Check(r.t, err)
		}
	}
}

// settle waits by SQL alone. App.WaitIdle would ask the workers, and so wake one that had overslept.
func (r *Run) settle() {
	livetest.Check(r.t, r.pending.Wait())
	var behind []string
	livetest.Eventually(r.t, "the workers reach the end of the log", func() bool {
		behind = livetest.QueryColumn[string](r.t, r.cfg.DB, behindSQL)
		return len(behind) == 0
	}, func() string { return fmt.Sprint(behind) })
}

// content has the columns of messagesSQL.
type content struct {
	Position, Version, Micros          int64
	Partition                          int
	ID, Key, Type, ContentType         string
	Correlation, Cause, Actor, Payload string
	Headers                            string
}

func (r *Run) storedMessages() []content {
	rows, _ := r.cfg.DB.Query(r.t.Context(), messagesSQL, r.topic) // CollectRows returns the error
	stored, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (c content, _ error) {
		var encoded []byte
		err := row.Scan(&c.Position, &c.Version, &c.Micros, &c.Partition, &c.ID, &c.Key, &c.Type, &c.ContentType,
			&c.Correlation, &c.Cause, &c.Actor, &c.Payload, &encoded)
		if err != nil {
			return c, err
		}
		headers, err := protocol.DecodeHeaders(encoded)
		c.Headers = fmt.Sprint(headers)
		return c, err
	})
	livetest.Check(r.t, err)
	return stored
}

func (r *Run) publishedMessages() (published []content) {
	messages, err := r.journal.read()
	livetest.Check(r.t, err)
	for _, msg := range messages {
		m, err := outbox.Decode(msg)
		livetest.Check(r.t, err)
		if m.Kind != outbox.KindHead {
			published = append(published, content{
				m.Position.Ordinal(), int64(m.Version), m.RecordedAt.UnixMicro(), m.Partition, m.ID.String(), m.PartitionKey, m.Type, m.ContentType,
				m.Metadata.CorrelationID, m.Metadata.CausationID, m.Metadata.Actor, hex.EncodeToString(m.Data), fmt.Sprint(m.Metadata.Headers),
			})
		}
	}
	return published
}

// awaitDelivery waits until the sagas have written their last events, and the broker has delivered every stored message.
func (r *Run) awaitDelivery() {
	livetest.Until(r.t, r.cfg.DB, "the sagas end", sagasEndedSQL)
	missing := r.storedMessages()
	livetest.Eventually(r.t, "the broker delivers every message", func() bool {
		published := r.publishedMessages()
		missing = slices.DeleteFunc(missing, func(m content) bool { return slices.Contains(published, m) })
		return len(missing) == 0
	}, func() string { return fmt.Sprintf("missing: %+v", missing) })
}

func (r *Run) verifyMessages() {
	t, stored := r.t, r.storedMessages()
	timelineStart := livetest.QueryValue[int64](t, r.cfg.DB, "SELECT timeline_start FROM daybook.store")
	published := r.publishedMessages()
	seen, last := map[content]bool{}, map[string]int64{}
	for _, m := range published {
		switch {
		case r.rolledBack[m.Actor]:
			t.Errorf("published, but rolled back: %+v", m)
		case !slices.Contains(stored, m):
			if r.cfg.Faults != LostCommits || m.Position > timelineStart {
				t.Errorf("published, but not stored: %+v", m)
			}
		case seen[m]:
			if r.cfg.Faults == CleanStops {
				t.Errorf("published again without a crash: %+v", m)
			}
		case m.Position < last[m.Key]:
			t.Errorf("published after position %d of its key: %+v", last[m.Key], m)
		default:
			last[m.Key] = m.Position
		}
		seen[m] = true
	}
	for _, m := range stored {
		if !seen[m] {
			t.Errorf("stored, but not published: %+v", m)
		}
	}
	t.Logf("%d of %d writes acknowledged, %d messages stored and %d published", len(r.acknowledged), r.writes, len(stored), len(published))
}

const (
	behindSQL = `
SELECT consumer || ' at ' || floor FROM daybook.segments
 WHERE floor < greatest((SELECT max(position) FROM daybook.events), (SELECT max(last_position) FROM daybook.outbox))
UNION ALL SELECT 'a saga' FROM daybook.sagas WHERE ended_at IS NULL`

	sagasEndedSQL = `SELECT count(ended_at) = (SELECT count(*) FROM daybook.events WHERE type = 'ordered') FROM daybook.sagas`

	// faultsSQL lists the rows that differ from the log, and the steps of the saga that did not happen once per order.
	faultsSQL = `
WITH log AS (SELECT substr(stream_id, length('account') + 2) AS key, * FROM daybook.events),
want AS (
  SELECT 'busy' AS name, key, string_agg(id::text, '' ORDER BY version) AS value FROM log GROUP BY key
  UNION ALL SELECT 'quiet', key, id::text FROM log WHERE type = 'ordered'
  UNION ALL SELECT step, encode(data, 'escape'), '1' FROM log, unnest('{paid,shipped}'::text[]) step WHERE type = 'ordered'),
got AS (
  SELECT 'busy' AS name, key, trail AS value FROM readmodels.busy
  UNION ALL SELECT 'quiet', key, trail FROM readmodels.quiet
  UNION ALL SELECT key, encode(data, 'escape'), count(*)::text FROM log WHERE key IN ('paid', 'shipped') GROUP BY key, data)
SELECT format('%s %s: got %L, want %L', name, key, got.value, want.value)
  FROM want FULL JOIN got USING (name, key) WHERE got.value IS DISTINCT FROM want.value`

	messagesSQL = `
SELECT position, version, (extract(epoch FROM recorded_at) * 1e6)::bigint, partition, id::text, stream_id, type, content_type,
       correlation_id, causation_id, actor, encode(data, 'hex'), headers
  FROM daybook.events
UNION ALL
SELECT first_position, 0, (extract(epoch FROM recorded_at) * 1e6)::bigint, partition, id::text, key, type, content_type,
       correlation_id, causation_id, actor, encode(data, 'hex'), headers
  FROM daybook.outbox WHERE topic = $1 AND stream_id IS NULL`
)
