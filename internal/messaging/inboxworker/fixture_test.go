package inboxworker

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

const (
	// testTimeout limits every wait in these tests.
	testTimeout = livetest.Timeout
	topic       = "orders"
	testLease   = 500 * time.Millisecond
)

// fixture is an inbox's database, with a fake broker and publisher.
type fixture struct {
	t      testing.TB
	pool   *pgxpool.Pool
	broker *broker
	pub    *publisher
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	fx := &fixture{t: t, pool: pgtest.New(t), broker: newBroker(1), pub: newPublisher(8)}
	fx.exec(`CREATE TABLE applied (n bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, partition int, key text, position bigint, data text)`)
	return fx
}

// seeds returns the seeds 0 to n-1 at full test scale, and otherwise only the first and last.
func seeds(n uint64) (all []uint64) {
	for seed := range n {
		if testscale.Factor() >= 1 || seed == 0 || seed == n-1 {
			all = append(all, seed)
		}
	}
	return all
}

func (fx *fixture) exec(sql string, args ...any) {
	fx.t.Helper()
	livetest.Exec(fx.t, fx.pool, sql, args...)
}

func queryValue[T any](fx *fixture, sql string, args ...any) T {
	fx.t.Helper()
	return livetest.QueryValue[T](fx.t, fx.pool, sql, args...)
}

// recordMessage is a Handler that inserts the message into the table applied.
func recordMessage(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	_, err := tx.Exec(ctx, "INSERT INTO applied (partition, key, position, data) VALUES ($1, $2, $3, $4)",
		m.Partition, m.PartitionKey, m.Position.Ordinal(), string(m.Data))
	return err
}

func (fx *fixture) config() inbox.Config {
	return inbox.Config{
		Name: "stock", Topic: topic, Partitions: fx.pub.partitions, Lease: testLease, HoldFor: 20 * time.Millisecond,
		RetryBase: 10 * time.Millisecond, RetryCap: 50 * time.Millisecond,
	}
}

func (fx *fixture) inbox(cfg inbox.Config, h inbox.Handler) *Inbox {
	fx.t.Helper()
	in, err := New(fx.pool, fx.broker, cfg, h)
	if err != nil {
		fx.t.Fatal(err)
	}
	return in
}

// start runs an inbox until stop is called, or the test ends.
func (fx *fixture) start(in *Inbox) (stop func()) {
	fx.t.Helper()
	return livetest.Start(fx.t, in.Run)
}

// eventually polls until condition is true. On a timeout it prints the inbox's tables.
func (fx *fixture) eventually(what string, condition func() bool) {
	fx.t.Helper()
	livetest.Eventually(fx.t, what, condition, fx.dump)
}

func (fx *fixture) dump() string {
	return queryValue[string](fx, `SELECT format('applied %s, parked %s, letters %s, held %s', (SELECT count(*) FROM applied),
		(SELECT json_agg(p) FROM daybook.parked p), (SELECT json_agg(json_build_array(l.position, l.state, l.errors)) FROM daybook.letters l),
		(SELECT json_agg(json_build_array(h.topic, h.sequence, h.partition, h.position, h.previous, h.present)) FROM daybook.held h))`)
}

func (fx *fixture) waitApplied(n int) {
	fx.t.Helper()
	fx.eventually(fmt.Sprintf("%d messages are applied", n), func() bool { return queryValue[int](fx, "SELECT count(*)::int FROM applied") >= n })
}

// wantExactly checks that each message was applied once and in order per key, and that no key is blocked or held.
func (fx *fixture) wantExactly(want []*logEntry) {
	fx.t.Helper()
	fx.waitApplied(len(want))
	fx.eventually("no key is blocked and no message is held", func() bool {
		return queryValue[int](fx, "SELECT (SELECT count(*) FROM daybook.parked) + (SELECT count(*) FROM daybook.held)") == 0
	})
	rows, _ := fx.pool.Query(context.Background(), "SELECT key, position, data FROM applied ORDER BY n")
	got := map[string][]string{}
	var key, data string
	var position int64
	if _, err := pgx.ForEachRow(rows, []any{&key, &position, &data}, func() error {
		got[key] = append(got[key], fmt.Sprint(position, " ", data))
		return nil
	}); err != nil {
		fx.t.Fatal(err)
	}
	expected := map[string][]string{}
	for _, m := range want {
		expected[m.key] = append(expected[m.key], fmt.Sprint(m.position, " ", m.data))
	}
	for _, key := range slices.Sorted(maps.Keys(expected)) {
		if !slices.Equal(got[key], expected[key]) {
			fx.t.Errorf("key %s: applied %v, want %v", key, got[key], expected[key])
		}
	}
	if len(got) != len(expected) {
		fx.t.Errorf("%d keys, want %d", len(got), len(expected))
	}
}

// publisher creates messages as a relay would publish them.
type publisher struct {
	epoch      uuid.UUID
	partitions int
	position   int64
	tails      []int64
}

// logEntry is a message in the publisher's log. Its methods return the forms in which a relay can publish it.
type logEntry struct {
	partition          int
	position, previous int64
	key, data          string
	epoch              uuid.UUID
}

func newPublisher(partitions int) *publisher {
	return &publisher{epoch: uuid.New(), partitions: partitions, tails: make([]int64, partitions)}
}

// next returns a new message for a key. The key determines the partition.
func (p *publisher) next(key int) *logEntry {
	p.position += 2
	part := key % p.partitions
	m := &logEntry{partition: part, position: p.position, previous: p.tails[part], key: fmt.Sprintf("order-%d", key), data: fmt.Sprint(p.position), epoch: p.epoch}
	p.tails[part] = p.position
	return m
}

func (p *publisher) nextN(n int, key func(i int) int) []*logEntry {
	all := make([]*logEntry, n)
	for i := range all {
		all[i] = p.next(key(i))
	}
	return all
}

// head returns a head message for a partition, at the current end of the log.
func (p *publisher) head(partition int) *message.Message {
	p.position++
	return (&logEntry{partition: partition, position: p.position, previous: p.tails[partition], epoch: p.epoch}).wire(outbox.KindHead)
}

func (m *logEntry) wire(kind outbox.Kind) *message.Message {
	msg := message.NewMessage(uuid.NewSHA1(m.epoch, fmt.Append(nil, kind, m.position)).String(), nil)
	msg.Metadata = message.Metadata{
		outbox.HeaderSpecVersion: "1.0", outbox.HeaderKind: string(kind), outbox.HeaderEpoch: m.epoch.String(), outbox.HeaderTopic: topic,
		outbox.HeaderPartition: strconv.Itoa(m.partition), outbox.HeaderPosition: strconv.FormatInt(m.position, 10),
		outbox.HeaderPrevious: strconv.FormatInt(m.previous, 10), outbox.HeaderID: msg.UUID, outbox.HeaderType: "order.changed",
	}
	if kind != outbox.KindHead {
		msg.Metadata[outbox.HeaderPartitionKey] = m.key
	}
	if kind == outbox.KindEvent {
		msg.Payload = []byte(m.data)
		msg.Metadata[outbox.HeaderSubject] = m.key
		msg.Metadata[outbox.HeaderStreamVersion] = strconv.FormatInt(m.position, 10)
		msg.Metadata[outbox.HeaderTime] = "2026-01-02T03:04:05.000006Z"
		msg.Metadata[outbox.HeaderSchemaVersion] = "1"
	}
	return msg
}

func (m *logEntry) event() *message.Message { return m.wire(outbox.KindEvent) }
func (m *logEntry) skip() *message.Message  { return m.wire(outbox.KindSkip) }
func (m *logEntry) redriven() *message.Message {
	msg := m.event()
	msg.Metadata[outbox.HeaderRedriven] = "1"
	return msg
}

func (m *logEntry) discarded() *message.Message {
	msg := m.skip()
	msg.Metadata[outbox.HeaderRedriven] = "1"
	return msg
}

func events(all []*logEntry) []*message.Message {
	messages := make([]*message.Message, len(all))
	for i, m := range all {
		messages[i] = m.event()
	}
	return messages
}

// broker is a fake subscriber that redelivers each message until it is acknowledged. Each subscription has at most
// prefetch unacknowledged messages.
type broker struct {
	prefetch int

	mu            sync.Mutex
	waiting       []*message.Message
	more          chan struct{}
	subscriptions int
	inFlight      int // delivered, but not yet acknowledged
	most          int
	acked         int
	delivers      int
}

func newBroker(prefetch int) *broker { return &broker{prefetch: prefetch, more: make(chan struct{})} }

// Subscribe implements [message.Subscriber].
func (b *broker) Subscribe(ctx context.Context, _ string) (<-chan *message.Message, error) {
	out := make(chan *message.Message)
	b.mu.Lock()
	b.subscriptions++
	b.mu.Unlock()
	var senders sync.WaitGroup
	for range b.prefetch {
		senders.Go(func() {
			for ctx.Err() == nil {
				b.deliver(ctx, out)
			}
		})
	}
	go func() {
		senders.Wait()
		close(out)
	}()
	return out, nil
}

// Close implements [message.Subscriber].
func (b *broker) Close() error { return nil }

func (b *broker) deliver(ctx context.Context, out chan<- *message.Message) {
	b.mu.Lock()
	if len(b.waiting) == 0 {
		more := b.more
		b.mu.Unlock()
		select {
		case <-more:
		case <-ctx.Done():
		}
		return
	}
	m := b.waiting[0]
	b.waiting = b.waiting[1:]
	b.inFlight++
	b.delivers++
	b.most = max(b.most, b.inFlight)
	b.mu.Unlock()
	copied := m.Copy()
	ok := false
	select {
	case out <- copied:
		select {
		case <-copied.Acked():
			ok = true
		case <-copied.Nacked():
		case <-ctx.Done():
			select { // prefer an acknowledgement that races with the end of the subscription
			case <-copied.Acked():
				ok = true
			default:
			}
		}
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight--
	if ok {
		b.acked++
		return
	}
	b.waiting = append([]*message.Message{m}, b.waiting...)
}

func (b *broker) send(messages ...*message.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = append(b.waiting, messages...)
	close(b.more)
	b.more = make(chan struct{})
}

// empty reports whether all messages were acknowledged.
func (b *broker) empty() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting) == 0 && b.inFlight == 0
}

func (fx *fixture) waitAcked() {
	fx.t.Helper()
	fx.eventually("all messages are acknowledged", fx.broker.empty)
}
