package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// readOutbox reads all messages that q selects, in pages of q.Limit, and checks the invariants of each page.
func readOutbox(t testing.TB, outbox *pgstore.Outbox, q protocol.OutboxQuery) []eventstore.OutboxMessage {
	t.Helper()
	var all []eventstore.OutboxMessage
	for pages := 0; ; pages++ {
		page, err := outbox.ReadPage(context.Background(), q)
		if err != nil {
			t.Fatalf("read page: %v", err)
		}
		checkPage(t, q, page)
		all = append(all, page.Messages...)
		if page.Through == q.After {
			return all
		}
		q.After = page.Through
		if pages > 100_000 {
			t.Fatal("still reading after 100,000 pages")
		}
	}
}

func checkPage(t testing.TB, q protocol.OutboxQuery, page protocol.OutboxPage) {
	t.Helper()
	last := q.After
	for i, m := range page.Messages {
		if m.Position.Before(last) || m.Position == q.After {
			t.Errorf("after %s: message %d at %s comes after %s", q.After, i, m.Position, last)
		}
		if i > 0 && m.Position == last && m.Topic <= page.Messages[i-1].Topic {
			t.Errorf("topic %q follows %q at position %s, want ascending topics", m.Topic, page.Messages[i-1].Topic, m.Position)
		}
		if i >= q.Limit && m.Position != last {
			t.Errorf("got message number %d in a page limited to %d", i+1, q.Limit)
		}
		last = m.Position
	}
	if page.Through.Before(last) || len(page.Messages) >= q.Limit && page.Through != last {
		t.Errorf("page of %d messages ending at %s has wrong Through %s", len(page.Messages), last, page.Through)
	}
}

// formatMessages formats each message as position, topic, stream/version (or key), type and data.
func formatMessages(list []eventstore.OutboxMessage) []string {
	texts := make([]string, len(list))
	for i, m := range list {
		place := m.PartitionKey
		if m.Version > 0 {
			place = fmt.Sprintf("%s/%d", m.Stream, m.Version)
		}
		texts[i] = fmt.Sprintf("%s %s %s %s %q", m.Position, m.Topic, place, m.Type, m.Data)
	}
	return texts
}

// withoutPositions removes the leading position from each formatted message.
func withoutPositions(texts []string) []string {
	list := make([]string, len(texts))
	for i, text := range texts {
		_, list[i], _ = strings.Cut(text, " ")
	}
	return list
}

var wholeOutbox = protocol.OutboxQuery{Partition: protocol.AllPartitions, Limit: 1000}

// insertMessage inserts a standalone message with plain SQL, as a program without this package would.
func insertMessage(t testing.TB, db pgsql.DB, topic, key, data string) {
	t.Helper()
	mustExec(t, db, insertMessageSQL, topic, key, []byte(data))
}

const insertMessageSQL = `
INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, id, type, content_type, data)
SELECT n, n, daybook.partition_of($2, 64), $1, $2, gen_random_uuid(), 'test.command', 'text/plain', $3
  FROM (SELECT nextval('daybook.log_position') AS n OFFSET 0) x`

// An outbox row never crosses a multiple of 4,096 positions. A reader that starts inside a row can therefore find the
// row's start.
func TestOutboxRowsSplitAtBlockBoundaries(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100_000}))
	store := openStore(t, pool, pgstore.Config{Routes: routes()})
	a, b := eventstore.NewStreamID("order", "a"), eventstore.NewStreamID("order", "b")
	mustExec(t, pool, `SELECT setval('daybook.log_position', 4090)`)
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, manyEvents(10)...)) // 4091 to 4100
	if got := queryValue[string](t, pool, `SELECT string_agg(format('%s:%s-%s v%s-%s', topic, first_position, last_position, from_version, to_version), ' ' ORDER BY topic, first_position) FROM daybook.outbox`); got !=
		"all:4091-4095 v1-5 all:4096-4100 v6-10 some:4091-4095 v1-5 some:4096-4100 v6-10" {
		t.Errorf("got rows %s, want them split at 4096", got)
	}
	mustAppend(t, store, eventstore.To(a, eventstore.Exactly(10), manyEvents(5000)...))
	mustAppend(t, store, eventstore.To(b, eventstore.NoStream, manyEvents(2500)...), eventstore.To(newStream("other"), eventstore.NoStream, manyEvents(2500)...))
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE topic = 'all'`); n < 6 || n > 10 {
		t.Errorf("got %d rows for 10,010 events, want 6 to 10", n)
	}
	all := readOutbox(t, store.Outbox(), protocol.OutboxQuery{Topic: "all", Partition: protocol.AllPartitions, Limit: 700})
	events := logEvents(t, store, eventstore.Position{})
	if len(all) != len(events) {
		t.Fatalf("got %d messages, want %d", len(all), len(events))
	}
	for i, m := range all {
		if m.Position != events[i].Position || m.ID != events[i].ID {
			t.Fatalf("message %d is at %s, the event at %s", i, m.Position, events[i].Position)
		}
	}
	// Start at random positions, including inside a row.
	for range 200 {
		i, limit := rand.IntN(len(all)-1), 1+rand.IntN(50)
		page, err := store.Outbox().ReadPage(t.Context(), protocol.OutboxQuery{Topic: "all", Partition: protocol.AllPartitions, After: all[i].Position, Limit: limit})
		if err != nil {
			t.Fatal(err)
		}
		want := all[i+1 : min(i+1+limit, len(all))]
		if len(page.Messages) == 0 || page.Messages[0].ID != want[0].ID || len(page.Messages) != len(want) || page.Messages[len(want)-1].ID != want[len(want)-1].ID {
			t.Fatalf("after %s limit %d: %d messages, want %d", all[i].Position, limit, len(page.Messages), len(want))
		}
	}
	if _, err := pool.Exec(t.Context(), `INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, stream_id, from_version, to_version) VALUES (4095, 4096, 0, 't', 'k', 's-1', 1, 2)`); err == nil {
		t.Error("a row that crosses a block boundary was accepted")
	}
}

// Two appends have interleaved positions. Their messages are returned in position order, not row by row. A page never
// separates the messages of two topics at one position.
func TestMessagesComeInOrderOfPosition(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	a, b := eventstore.NewStreamID("order", "a"), eventstore.NewStreamID("order", "b")
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, manyEvents(1)...), eventstore.To(b, eventstore.NoStream, manyEvents(1)...))
	// Insert the interleaved events directly: a at 11, 13 and 15, and b at 12, 14 and 16.
	for v := range 3 {
		for k, id := range []eventstore.StreamID{a, b} {
			mustExec(t, pool, `INSERT INTO daybook.events (position, version, id, partition, stream_id, type, data) VALUES ($1, $2, gen_random_uuid(), 7, $3, 't', '')`, 11+2*v+k, v+2, id.String())
		}
	}
	mustExec(t, pool, `SELECT setval('daybook.log_position', 20)`)
	for k, id := range []eventstore.StreamID{a, b} {
		for _, topic := range []string{"one", "two"} {
			mustExec(t, pool, `INSERT INTO daybook.outbox (first_position, last_position, partition, topic, key, stream_id, from_version, to_version)
			  VALUES ($1, $2, 7, $3, $4, $4, 2, 4)`, 11+k, 15+k, topic, id.String())
		}
	}
	insertMessage(t, pool, "one", "k", "command")
	want := []string{}
	for i := range 6 {
		for _, topic := range []string{"one", "two"} {
			want = append(want, fmt.Sprintf("%d %s order-%s/%d t \"\"", 11+i, topic, []string{"a", "b"}[i%2], i/2+2))
		}
	}
	want = append(want, `21 one k test.command "command"`)
	for limit := 1; limit <= len(want)+1; limit++ {
		q := wholeOutbox
		q.Limit = limit
		if diff := cmp.Diff(want, formatMessages(readOutbox(t, store.Outbox(), q))); diff != "" {
			t.Fatalf("limit %d:\n%s", limit, diff)
		}
	}
}

// Every query returns the matching subset of the whole outbox, for any page size and start position.
func TestOutboxQueriesMatchFullRead(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	rng := rand.New(rand.NewPCG(1, 2))
	texts := []string{"1", "x", "!", "x!", "xx"}
	for range max(testscale.N(400), 40) {
		switch rng.IntN(4) {
		case 0:
			insertMessage(t, pool, []string{"some", "commands"}[rng.IntN(2)], fmt.Sprint("k", rng.IntN(5)), "c")
		case 1:
			mustAppend(t, store, eventstore.To(newStream("order"), eventstore.NoStream, newEvent(texts[rng.IntN(5)])))
		default:
			n := 1 + rng.IntN(9)
			list := make([]eventstore.EventData, n)
			for i := range list {
				list[i] = newEvent(texts[rng.IntN(len(texts))])
			}
			mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", fmt.Sprint(rng.IntN(4))), eventstore.AnyVersion, list...),
				eventstore.To(eventstore.NewStreamID("bill", fmt.Sprint(rng.IntN(4))), eventstore.AnyVersion, list...))
		}
	}
	all := readOutbox(t, store.Outbox(), wholeOutbox)
	published := 0
	for _, e := range logEvents(t, store, eventstore.Position{}) {
		for _, r := range routes() {
			if r.Accepts(e.Stream, e.EventData) {
				published++
			}
		}
	}
	if own := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE type = 'test.command'`); len(all) != published+own || published < 100 || own < 5 {
		t.Fatalf("got %d messages, want %d routed and %d standalone", len(all), published, own)
	}
	fresh := openStore(t, pool, pgstore.Config{}) // has only the safe head that New read
	for i := range 200 {
		q := protocol.OutboxQuery{Partition: protocol.AllPartitions, Limit: 1 + rng.IntN(20), After: all[rng.IntN(len(all))].Position}
		if rng.IntN(2) == 0 {
			q.Partition = rng.IntN(64)
			if rng.IntN(2) == 0 {
				q.Partition = all[rng.IntN(len(all))].Partition
			}
			if rng.IntN(2) == 0 {
				q.LastPartition = q.Partition + 1 + rng.IntN(20)
			}
		}
		if rng.IntN(2) == 0 {
			q.Topic = []string{"all", "some", "public", "commands", "none"}[rng.IntN(5)]
		}
		if rng.IntN(3) == 0 {
			q.UpTo = all[rng.IntN(len(all))].Position
		}
		if rng.IntN(5) == 0 {
			q.After = eventstore.Position{}
		}
		var want []eventstore.OutboxMessage
		for _, m := range all {
			if (q.Topic == "" || q.Topic == m.Topic) && m.Position.After(q.After) &&
				(q.Partition < 0 || q.Partition <= m.Partition && m.Partition <= max(q.Partition, q.LastPartition)) &&
				(q.UpTo.IsZero() || !m.Position.After(q.UpTo)) {
				want = append(want, m)
			}
		}
		reader := []*pgstore.Store{store, fresh}[i%2].Outbox()
		if diff := cmp.Diff(formatMessages(want), formatMessages(readOutbox(t, reader, q))); diff != "" {
			t.Fatalf("%+v:\n%s", q, diff)
		}
	}
}

func TestOutboxRefusesBadQueries(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	outbox := store.Outbox()
	page, err := outbox.ReadPage(t.Context(), wholeOutbox)
	if err != nil || len(page.Messages) != 0 || !page.Through.IsZero() || !page.Cleaned.IsZero() {
		t.Errorf("empty store: got %+v, %v, want an empty page", page, err)
	}
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(3)...))
	q := wholeOutbox
	q.After = eventstore.PositionAt(50)
	if _, err := outbox.ReadPage(t.Context(), q); !errors.Is(err, eventstore.ErrHistory) {
		t.Errorf("beyond the end: got %v, want ErrHistory", err)
	}
	q.After = eventstore.PositionAt(2)
	q.UpTo = eventstore.PositionAt(1)
	if page, err := outbox.ReadPage(t.Context(), q); err != nil || page.Through != q.After {
		t.Errorf("UpTo before After: got %+v, %v, want a page through After", page, err)
	}
	mustExec(t, pool, `UPDATE daybook.store SET outbox_cleaned = 3`)
	if page, err := outbox.ReadPage(t.Context(), wholeOutbox); err != nil || page.Cleaned.Ordinal() != 3 || page.Through.Ordinal() != 3 {
		t.Errorf("got %+v, %v, want Cleaned and Through at 3", page, err)
	}
}

func TestOutboxReportsStoreIdentity(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	outbox := store.Outbox()
	first := outbox.Epoch()
	current, all, err := outbox.Epochs(t.Context()) // The database is a copy of a template, so it has earlier epochs.
	if err != nil || current != first || first != store.Epoch() {
		t.Errorf("Epochs = %s, %s, %v, want the store's epoch first", current, all, err)
	}
	for range 3 {
		all = append(all, epochOf(t, pool))
		if _, err := pgstore.SetEpoch(t.Context(), pool, "", pgstore.EpochNew); err != nil {
			t.Fatal(err)
		}
		if _, err := pgstore.SetEpoch(t.Context(), pool, "", pgstore.EpochKeep); err != nil {
			t.Fatal(err)
		}
	}
	current, earlier, err := outbox.Epochs(t.Context())
	if err != nil || current != epochOf(t, pool) || !slices.Equal(earlier, all) || outbox.Epoch() != first {
		t.Errorf("Epochs = %s, %s, %v, want earlier epochs %s", current, earlier, err, all)
	}
	if outbox.Partitions() != 64 || outbox.Schema() != "daybook" {
		t.Errorf("got %d partitions, schema %q, want 64 and daybook", outbox.Partitions(), outbox.Schema())
	}
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(3)...))
	if head, err := outbox.SafeHead(t.Context()); err != nil || head.Ordinal() != 3 {
		t.Errorf("got head %s, %v, want 3", head, err)
	}
}

func epochOf(t testing.TB, pool *pgxpool.Pool) uuid.UUID {
	t.Helper()
	info, err := pgstore.ReadEpoch(context.Background(), pool, "")
	if err != nil {
		t.Fatal(err)
	}
	return info.Epoch
}

// A message without an event becomes readable even when nothing else is appended. While it is uncommitted, it holds
// back later messages.
func TestOutboxReadsStandaloneMessages(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{Routes: routes()})
	outbox := store.Outbox()
	after := eventstore.Position{}
	next := func() []string {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		for {
			page, err := outbox.ReadPage(ctx, protocol.OutboxQuery{Partition: protocol.AllPartitions, After: after, Limit: 10})
			if err != nil {
				t.Fatal(err)
			}
			after = page.Through
			if len(page.Messages) > 0 {
				return withoutPositions(formatMessages(page.Messages))
			}
			if err := outbox.Wait(ctx, after); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 3 {
		insertMessage(t, pool, "commands", "k", fmt.Sprint(i))
		if got := next(); !slices.Equal(got, []string{fmt.Sprintf(`commands k test.command "%d"`, i)}) {
			t.Errorf("got %q, want the inserted message", got)
		}
	}
	late := beginTx(t, pool)
	insertMessage(t, late, "commands", "late", "first")
	mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.NoStream, newEvent("behind")))
	if page, err := outbox.ReadPage(t.Context(), protocol.OutboxQuery{Partition: protocol.AllPartitions, After: after, Limit: 10}); err != nil || len(page.Messages) > 0 || page.Through != after {
		t.Errorf("read past a message that is not committed: %+v, %v", page, err)
	}
	mustCommit(t, late)
	if got := next(); !slices.Equal(got, []string{`commands late test.command "first"`, `all order-1/1 test.happened "behind"`}) {
		t.Errorf("got %q, want the late message and then the event", got)
	}
}
