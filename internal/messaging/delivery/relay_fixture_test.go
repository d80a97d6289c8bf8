package delivery

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/outbox"
)

// relayTimeout limits every wait in the relay tests. No wait should come close to it.
const relayTimeout = livetest.Timeout

// relayFixture is a store in a separate test database.
type relayFixture struct {
	t     testing.TB
	pool  *pgxpool.Pool
	store *pgstore.Store
}

func newRelayFixture(t testing.TB, opts ...pgtest.Option) *relayFixture {
	t.Helper()
	return openRelayFixture(t, pgtest.New(t, opts...))
}

// openRelayFixture opens a store that publishes the events of category "routed" on topic "events".
func openRelayFixture(t testing.TB, pool *pgxpool.Pool) *relayFixture {
	t.Helper()
	store := livetest.Store(t, pool, pgstore.Config{
		Routes: []eventstore.Route{{Topic: "events", Categories: []string{"routed"}}},
	})
	return &relayFixture{t, pool, store}
}

// send writes n messages of one topic and partition in a transaction, without waking the relay.
func (w *relayFixture) send(n int, topic string, partition int) {
	w.t.Helper()
	w.exec(relaySendSQL, n, topic, partition)
}

// relaySendSQL writes messages whose payload is their number.
const relaySendSQL = `
INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, content_type, headers, data)
SELECT p, p, $3::int, $2::text, 'k' || $3::int, gen_random_uuid(), 'test.sent', 'text/plain', '', convert_to(i::text, 'UTF8')
  FROM (SELECT nextval('daybook.log_position') AS p, i FROM generate_series(1, $1::int) i) x`

// append stores n events of one stream.
func (w *relayFixture) append(category, id string, n int) eventstore.AppendResult {
	w.t.Helper()
	events := make([]eventstore.EventData, n)
	for i := range events {
		events[i] = eventstore.EventData{Type: "test.stored", ContentType: "text/plain", Data: fmt.Append(nil, i)}
	}
	r, err := w.store.Append(context.Background(), eventstore.To(eventstore.StreamID{Category: category, ID: id}, eventstore.AnyVersion, events...))
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

func (w *relayFixture) relay(p message.Publisher, cfg Config) *Relay {
	w.t.Helper()
	r, err := NewRelay(w.pool, w.store.Outbox(), p, cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	return r
}

// start runs r until stop is called, or the test ends.
func (w *relayFixture) start(r *Relay) (stop func()) {
	w.t.Helper()
	return livetest.Start(w.t, r.Run)
}

func (w *relayFixture) exec(sql string, args ...any) int64 {
	w.t.Helper()
	return livetest.Exec(w.t, w.pool, sql, args...)
}

func relayQuery[T any](w *relayFixture, sql string, args ...any) T {
	w.t.Helper()
	return livetest.QueryValue[T](w.t, w.pool, sql, args...)
}

// checkpoint returns the lowest checkpoint of the relay's segments.
func (w *relayFixture) checkpoint() int64 {
	w.t.Helper()
	return relayQuery[int64](w, "SELECT coalesce((SELECT min(floor) FROM daybook.segments WHERE consumer = 'outbox-relay'), 0)")
}

// owners returns the owner of each segment, or "" where the lease has expired.
func (w *relayFixture) owners() []string {
	w.t.Helper()
	return relayQuery[[]string](w, `SELECT coalesce(array_agg(CASE WHEN expires_at > clock_timestamp() THEN owner ELSE '' END ORDER BY segment), '{}')
		FROM daybook.segments WHERE consumer = 'outbox-relay'`)
}

// waitBalanced waits until n relays share the segments evenly, and returns the owners.
func (w *relayFixture) waitBalanced(n int) (owners []string) {
	w.t.Helper()
	livetest.Eventually(w.t, fmt.Sprintf("%d relays share the segments", n), func() bool {
		owners = w.owners()
		share := map[string]int{}
		for _, o := range owners {
			share[o]++
		}
		if len(owners) == 0 || share[""] > 0 || len(share) != min(n, len(owners)) {
			return false
		}
		for _, has := range share {
			if has < len(owners)/len(share) {
				return false
			}
		}
		return true
	})
	return owners
}

// head returns the safe head. It retries, because a server crash leaves dead connections in the pool.
func (w *relayFixture) head() int64 {
	w.t.Helper()
	var head eventstore.Position
	livetest.Eventually(w.t, "the safe head is read", func() (ok bool) {
		var err error
		head, err = w.store.SafeHead(context.Background())
		return err == nil
	})
	return head.Ordinal()
}

// waitPublished waits until the relay's checkpoint reaches the safe head.
func (w *relayFixture) waitPublished() {
	w.t.Helper()
	head := w.head()
	livetest.Eventually(w.t, fmt.Sprintf("the checkpoint reaches %d", head), func() bool { return w.checkpoint() >= head })
}

// storedCount returns the number of messages in the outbox.
func (w *relayFixture) storedCount() int {
	w.t.Helper()
	return relayQuery[int](w, "SELECT coalesce(sum(coalesce(to_version - from_version + 1, 1)), 0)::int FROM daybook.outbox")
}

// recordingBroker is a broker that records the messages it accepts, in order.
type recordingBroker struct {
	before func(topic string, got outbox.Received) error // an error rejects the message; may block

	mu      sync.Mutex
	records []record
}

// record is a message that a broker accepted.
type record struct {
	outbox.Received
	id      string
	payload string
	headers message.Metadata
}

func (p *recordingBroker) Publish(topic string, messages ...*message.Message) error {
	for _, m := range messages {
		got, err := outbox.Decode(m)
		if err != nil {
			return err
		}
		if got.Topic != topic {
			return fmt.Errorf("published on topic %q, but the header says %q", topic, got.Topic)
		}
		if p.before != nil {
			if err := p.before(topic, got); err != nil {
				return err
			}
		}
		p.mu.Lock()
		p.records = append(p.records, record{got, m.UUID, string(m.Payload), m.Metadata})
		p.mu.Unlock()
	}
	return nil
}

func (p *recordingBroker) Close() error { return nil }

// funcBroker passes each message to a function, and retains none.
type funcBroker func(outbox.Received) error

func (b funcBroker) Publish(_ string, messages ...*message.Message) error {
	for _, m := range messages {
		got, err := outbox.Decode(m)
		if err == nil {
			err = b(got)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (funcBroker) Close() error { return nil }

// all returns the recorded messages, markers and heads.
func (p *recordingBroker) all() []record {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append([]record(nil), p.records...)
}

func (p *recordingBroker) messages() (m []record) {
	for _, g := range p.all() {
		if g.Kind != outbox.KindHead {
			m = append(m, g)
		}
	}
	return m
}

func (p *recordingBroker) heads() (h []record) {
	for _, g := range p.all() {
		if g.Kind == outbox.KindHead {
			h = append(h, g)
		}
	}
	return h
}

type chainKey struct {
	topic     string
	partition int
}

// checkChains checks the output of a relay that did not crash. Each partition must be in order, and each message and
// head must name the correct predecessor. It returns the number of messages.
func checkChains(t testing.TB, all []record) (messages int) {
	t.Helper()
	last := map[chainKey]outbox.Received{}
	tail := map[chainKey]eventstore.Position{}
	for _, g := range all {
		at := chainKey{g.Topic, g.Partition}
		if probe := last[at]; probe.Kind == outbox.KindSkip && (g.Kind == outbox.KindEvent || g.Kind == outbox.KindMessage) && !g.Redriven &&
			g.Position == probe.Position && g.Previous == probe.Previous {
			last[at] = g.Received // the broker recovered at the relay's probe, and the message replaces that marker
			continue
		}
		if !g.Position.After(last[at].Position) {
			t.Errorf("%s at %s of %v comes after %s", g.Kind, g.Position, at, last[at].Position)
		}
		if g.Previous != tail[at] {
			t.Errorf("%s at %s of %v has predecessor %s, want %s", g.Kind, g.Position, at, g.Previous, tail[at])
		}
		last[at] = g.Received
		if g.Kind != outbox.KindHead {
			tail[at] = g.Position
			messages++
		}
	}
	return messages
}

// checkWithDuplicates checks the output of relays that crashed or were frozen. Duplicates must be identical, each tape's first
// deliveries must be in order, and the chains must be complete. It returns the number of distinct messages.
func checkWithDuplicates(t testing.TB, tapes ...[]record) (messages int) {
	t.Helper()
	type key struct {
		chainKey
		position eventstore.Position
	}
	seen := map[key]record{}
	var all []record
	for n, tape := range tapes {
		last := map[chainKey]eventstore.Position{}
		here := map[key]bool{}
		for _, g := range tape {
			at := chainKey{g.Topic, g.Partition}
			k := key{at, g.Position}
			if g.Kind == outbox.KindHead || here[k] && sameMessage(t, seen[k], g) {
				continue
			}
			here[k] = true
			if g.Position.Before(last[at]) {
				t.Errorf("tape %d: the message at %s of %v was first published after %s", n, g.Position, at, last[at])
			}
			last[at] = g.Position
			if was, again := seen[k]; !again || !sameMessage(t, was, g) {
				seen[k] = g
				all = append(all, g)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b record) int { return a.Position.Compare(b.Position) })
	return checkChains(t, all)
}

// sameMessage fails the test if two copies of a message differ. It always returns true.
func sameMessage(t testing.TB, was, is record) bool {
	t.Helper()
	if was.id != is.id || was.payload != is.payload || !maps.Equal(was.headers, is.headers) {
		t.Errorf("the two copies of the message at %s differ:\n%v %v %q\n%v %v %q", is.Position, was.id, was.headers, was.payload, is.id, is.headers, is.payload)
	}
	return true
}

// logBuffer captures log output. It is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex
	b  strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func (l *logBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }
