package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// routes returns three routes: "all" takes every event, "some" takes payloads that contain "x", and "public" maps order
// events whose payload ends in "!".
func routes() []eventstore.Route {
	return []eventstore.Route{
		{Topic: "all"},
		{Topic: "some", Where: func(_ eventstore.StreamID, e eventstore.EventData) bool { return strings.Contains(string(e.Data), "x") }},
		{
			Topic: "public", Categories: []string{"order"}, Types: []string{"test.happened"},
			Where: func(_ eventstore.StreamID, e eventstore.EventData) bool {
				return strings.HasSuffix(string(e.Data), "!")
			},
			Map: func(s eventstore.StreamID, e eventstore.EventData) (eventstore.EventData, error) {
				if string(e.Data) == "bad!" {
					return eventstore.EventData{}, errBad
				}
				return eventstore.EventData{Type: "public." + e.Type, ContentType: "text/plain", Data: []byte(s.ID + ":" + string(e.Data))}, nil
			},
		},
	}
}

var errBad = errors.New("cannot be mapped")

// readOutbox reads all messages that q selects, in pages of q.Limit, and checks the invariants of each page.
func readOutbox(t testing.TB, outbox *postgres.Outbox, q eventstore.OutboxQuery) []eventstore.OutboxMessage {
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

func checkPage(t testing.TB, q eventstore.OutboxQuery, page eventstore.OutboxPage) {
	t.Helper()
	last := q.After
	for i, m := range page.Messages {
		if m.Position.Before(last) || m.Position == q.After {
			t.Errorf("after %s: message %d at %s comes after %s", q.After, i, m.Position, last)
		}
		if i > 0 && m.Position == last && m.Topic <= page.Messages[i-1].Topic {
			t.Errorf("topic %q after %q at %s", m.Topic, page.Messages[i-1].Topic, m.Position)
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
		if m.IsEvent() {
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

var wholeOutbox = eventstore.OutboxQuery{Partition: eventstore.AllPartitions, Limit: 1000}

func TestRoutesPublishAppendedEvents(t *testing.T) {
	t.Parallel()
	noHook := func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return nil }
	for name, hooks := range map[string][]postgres.Hook{"plain": nil, "with hook": {noHook}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, pool := freshStore(t, postgres.Config{Routes: routes(), Hooks: hooks})
			a, b, c := eventstore.NewStreamID("order", "a"), eventstore.NewStreamID("bill", "b"), eventstore.NewStreamID("order", "c")
			ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "acme", Headers: map[string]string{"h": "v"}})
			keyed := eventstore.To(c, eventstore.NoStream, newEvent("3!"))
			keyed.PartitionKey = "of c"
			var want []string
			add := func(texts ...string) { want = append(want, texts...) }
			do := func(appender eventstore.Appender, writes ...eventstore.Write) {
				t.Helper()
				if _, err := appender.Append(ctx, writes...); err != nil {
					t.Fatal(err)
				}
			}
			do(store, eventstore.To(a, eventstore.NoStream, newEvent("1x"), newEvent("2!"), newEvent("3x!")))
			add(`all order-a/1 test.happened "1x"`, `some order-a/1 test.happened "1x"`, `all order-a/2 test.happened "2!"`,
				`all order-a/3 test.happened "3x!"`, `some order-a/3 test.happened "3x!"`,
				`public order-a public.test.happened "a:2!"`, `public order-a public.test.happened "a:3x!"`)
			do(store, eventstore.To(a, eventstore.Exactly(3), newEvent("4")))
			add(`all order-a/4 test.happened "4"`)
			do(store, eventstore.To(b, eventstore.AnyVersion, newEvent("1!")), keyed, eventstore.To(a, eventstore.StreamExists, newEvent("5x"), newEvent("6!")))
			add(`all bill-b/1 test.happened "1!"`, `all order-c/1 test.happened "3!"`, `all order-a/5 test.happened "5x"`, `some order-a/5 test.happened "5x"`,
				`all order-a/6 test.happened "6!"`, `public of c public.test.happened "c:3!"`, `public order-a public.test.happened "a:6!"`)
			tx := beginTx(t, pool)
			do(store.WithTx(tx), eventstore.To(a, eventstore.Exactly(6), newEvent("7x")), eventstore.Check(b, eventstore.Exactly(1)))
			do(store.WithTx(tx), eventstore.To(c, eventstore.Exactly(1), newEvent("8!")))
			mustCommit(t, tx)
			add(`all order-a/7 test.happened "7x"`, `some order-a/7 test.happened "7x"`, `all order-c/2 test.happened "8!"`, `public of c public.test.happened "c:8!"`)

			got := readOutbox(t, store.Outbox(), wholeOutbox)
			if diff := cmp.Diff(want, withoutPositions(formatMessages(got))); diff != "" {
				t.Error(diff)
			}
			// Consecutive events of a stream share one row.
			if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE topic = 'all'`); n != 7 {
				t.Errorf("%d rows of topic all, want one for each stream and append", n)
			}
			events := map[string]eventstore.RecordedEvent{}
			for _, e := range logEvents(t, store, eventstore.Position{}) {
				events[fmt.Sprintf("%s/%d", e.Stream, e.Version)] = e
			}
			for _, m := range got {
				if !m.IsEvent() {
					checkMapped(t, m, events)
				} else if diff := cmp.Diff(events[fmt.Sprintf("%s/%d", m.Stream, m.Version)], m.RecordedEvent, cmp.AllowUnexported(eventstore.Position{})); diff != "" {
					t.Errorf("a message differs from its event:\n%s", diff)
				}
			}
		})
	}
}

func checkMapped(t *testing.T, m eventstore.OutboxMessage, events map[string]eventstore.RecordedEvent) {
	t.Helper()
	for _, e := range events {
		if m.ID != uuid.NewSHA1(e.ID, []byte(m.Topic)) {
			continue
		}
		if m.PartitionKey != e.PartitionKey || m.Partition != e.Partition || !m.RecordedAt.Equal(e.RecordedAt) || !m.Stream.IsZero() || m.Version != 0 ||
			!cmp.Equal(m.Metadata, e.Metadata) || m.Metadata.Tenant != "acme" || m.SchemaVersion != 1 || m.ContentType != "text/plain" || m.Position == e.Position {
			t.Errorf("event %+v was mapped to a wrong message %+v", e, m)
		}
		return
	}
	t.Errorf("message %+v matches no event", m)
}

func TestRefusedAndRepeatedAppendsPublishNothing(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, postgres.Config{Routes: routes()})
	a, b := eventstore.NewStreamID("order", "a"), eventstore.NewStreamID("order", "b")
	first := []eventstore.EventData{eventWithID("1x!"), eventWithID("2")}
	more := []eventstore.EventData{eventWithID("3!")}
	both := []eventstore.Write{eventstore.To(a, eventstore.Exactly(3), eventWithID("4!")), eventstore.To(b, eventstore.NoStream, eventWithID("1x!"))}
	mustAppend(t, store, eventstore.To(a, eventstore.NoStream, first...))
	mustAppend(t, store, eventstore.To(a, eventstore.Exactly(2), more...))
	mustAppend(t, store, both...)
	before := queryValue[string](t, pool, `SELECT string_agg(o::text, E'\n' ORDER BY first_position, topic) FROM daybook.outbox o`)
	for what, writes := range map[string][]eventstore.Write{
		"a new stream": {eventstore.To(a, eventstore.NoStream, first...)}, "one stream": {eventstore.To(a, eventstore.Exactly(2), more...)}, "two streams": both,
	} {
		if r := mustAppend(t, store, writes...); !r.Repeated {
			t.Errorf("%s: not recognised as a duplicate", what)
		}
	}
	refused := func(what string, want error, writes ...eventstore.Write) {
		t.Helper()
		if _, err := store.Append(t.Context(), writes...); !errors.Is(err, want) {
			t.Errorf("%s: unexpected result %v", what, err)
		}
	}
	refused("conflict on a new stream", eventstore.ErrConflict, eventstore.To(a, eventstore.NoStream, newEvent("x!")))
	refused("conflict", eventstore.ErrConflict, eventstore.To(a, eventstore.Exactly(1), newEvent("x!")))
	refused("conflict of one of two", eventstore.ErrConflict, eventstore.To(newStream("order"), eventstore.NoStream, newEvent("x!")), eventstore.To(a, eventstore.Exactly(1), newEvent("x!")))
	refused("an error of Map", errBad, eventstore.To(a, eventstore.Exactly(4), newEvent("bad!")))
	mustExec(t, pool, `UPDATE daybook.streams SET closed = true WHERE stream_id = 'order-b'`)
	refused("closed", eventstore.ErrStreamClosed, eventstore.To(b, eventstore.Exactly(1), newEvent("x!")))
	tx := beginTx(t, pool)
	mustAppend(t, store.WithTx(tx), eventstore.To(a, eventstore.Exactly(4), newEvent("x!")))
	if err := tx.Rollback(t.Context()); err != nil {
		t.Fatal(err)
	}
	if after := queryValue[string](t, pool, `SELECT string_agg(o::text, E'\n' ORDER BY first_position, topic) FROM daybook.outbox o`); after != before {
		t.Errorf("the outbox was\n%s\nand is\n%s", before, after)
	}
}

func TestBadRoutesAreRefused(t *testing.T) {
	t.Parallel()
	pool := postgrestest.New(t)
	for name, list := range map[string][]eventstore.Route{"no topic": {{}}, "one topic twice": {{Topic: "a"}, {Topic: "a", Types: []string{"x"}}}} {
		_, err := postgres.New(t.Context(), pool, postgres.Config{Routes: list})
		var invalid *eventstore.InvalidError
		if !errors.As(err, &invalid) || !strings.Contains(err.Error(), "Config.Routes") || invalid.Field != "Route.Topic" || invalid.Remedy == "" {
			t.Errorf("%s: %v", name, err)
		}
	}
}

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
	pool := postgrestest.New(t, postgrestest.WithMigrate(postgres.MigrateConfig{RangeSize: 100_000}))
	store := openStore(t, pool, postgres.Config{Routes: routes()})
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
	all := readOutbox(t, store.Outbox(), eventstore.OutboxQuery{Topic: "all", Partition: eventstore.AllPartitions, Limit: 700})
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
		page, err := store.Outbox().ReadPage(t.Context(), eventstore.OutboxQuery{Topic: "all", Partition: eventstore.AllPartitions, After: all[i].Position, Limit: limit})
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
	store, pool := freshStore(t, postgres.Config{})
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
	store, pool := freshStore(t, postgres.Config{Routes: routes()})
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
	fresh := openStore(t, pool, postgres.Config{}) // has only the safe head that New read
	for i := range 200 {
		q := eventstore.OutboxQuery{Partition: eventstore.AllPartitions, Limit: 1 + rng.IntN(20), After: all[rng.IntN(len(all))].Position}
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
		reader := []*postgres.Store{store, fresh}[i%2].Outbox()
		if diff := cmp.Diff(formatMessages(want), formatMessages(readOutbox(t, reader, q))); diff != "" {
			t.Fatalf("%+v:\n%s", q, diff)
		}
	}
}

func TestOutboxRefusesBadQueries(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, postgres.Config{})
	outbox := store.Outbox()
	page, err := outbox.ReadPage(t.Context(), wholeOutbox)
	if err != nil || len(page.Messages) != 0 || !page.Through.IsZero() || !page.Cleaned.IsZero() {
		t.Errorf("empty store: got %+v, %v, want an empty page", page, err)
	}
	if _, err := outbox.ReadPage(t.Context(), eventstore.OutboxQuery{}); !errors.Is(err, eventstore.ErrInvalid) {
		t.Errorf("no limit: got %v, want ErrInvalid", err)
	}
	for _, q := range []eventstore.OutboxQuery{
		{Partition: eventstore.AllPartitions, LastPartition: 3, Limit: 1}, {Partition: 5, LastPartition: 4, Limit: 1}, {LastPartition: 1 << 31, Limit: 1},
	} {
		var invalid *eventstore.InvalidError
		if _, err := outbox.ReadPage(t.Context(), q); !errors.As(err, &invalid) || invalid.Field != "OutboxQuery.LastPartition" {
			t.Errorf("%+v: got %v, want an InvalidError for LastPartition", q, err)
		}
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
	store, pool := freshStore(t, postgres.Config{})
	outbox := store.Outbox()
	first := outbox.Epoch()
	current, all, err := outbox.Epochs(t.Context()) // The database is a copy of a template, so it has earlier epochs.
	if err != nil || current != first || first != store.Epoch() {
		t.Errorf("Epochs = %s, %s, %v, want the store's epoch first", current, all, err)
	}
	for range 3 {
		all = append(all, epochOf(t, pool))
		if _, err := postgres.SetEpoch(t.Context(), pool, "", postgres.EpochNew); err != nil {
			t.Fatal(err)
		}
		if _, err := postgres.SetEpoch(t.Context(), pool, "", postgres.EpochKeep); err != nil {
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
	info, err := postgres.ReadEpoch(context.Background(), pool, "")
	if err != nil {
		t.Fatal(err)
	}
	return info.Epoch
}

// A message without an event becomes readable even when nothing else is appended. While it is uncommitted, it holds
// back later messages.
func TestOutboxReadsStandaloneMessages(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, postgres.Config{Routes: routes()})
	outbox := store.Outbox()
	after := eventstore.Position{}
	next := func() []string {
		for {
			page, err := outbox.ReadPage(t.Context(), eventstore.OutboxQuery{Partition: eventstore.AllPartitions, After: after, Limit: 10})
			if err != nil {
				t.Fatal(err)
			}
			after = page.Through
			if len(page.Messages) > 0 {
				return withoutPositions(formatMessages(page.Messages))
			}
			if err := outbox.Wait(t.Context(), after); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 3 {
		insertMessage(t, pool, "commands", "k", fmt.Sprint(i))
		start := time.Now()
		if got := next(); !slices.Equal(got, []string{fmt.Sprintf(`commands k test.command "%d"`, i)}) {
			t.Errorf("got %q, want the inserted message", got)
		}
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("the message was read after %s, but readers poll every second", took)
		}
	}
	late := beginTx(t, pool)
	insertMessage(t, late, "commands", "late", "first")
	mustAppend(t, store, eventstore.To(eventstore.NewStreamID("order", "1"), eventstore.NoStream, newEvent("behind")))
	if page, err := outbox.ReadPage(t.Context(), eventstore.OutboxQuery{Partition: eventstore.AllPartitions, After: after, Limit: 10}); err != nil || len(page.Messages) > 0 || page.Through != after {
		t.Errorf("read past a message that is not committed: %+v, %v", page, err)
	}
	mustCommit(t, late)
	if got := next(); !slices.Equal(got, []string{`commands late test.command "first"`, `all order-1/1 test.happened "behind"`}) {
		t.Errorf("got %q, want the late message and then the event", got)
	}
}
