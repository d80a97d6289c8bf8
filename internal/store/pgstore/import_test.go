package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// randomHistory returns n events of interleaved streams, with every field that an import stores.
func randomHistory(n, streams int) []eventstore.RecordedEvent {
	random, versions := rand.New(rand.NewPCG(1, 2)), make([]eventstore.Version, streams)
	events := make([]eventstore.RecordedEvent, n)
	for i := range events {
		s, e := random.IntN(streams), &events[i]
		versions[s]++
		e.EventData = eventWithID([]string{"x", "y!", "x\x00\t\n\\.!"}[random.IntN(3)])
		e.Stream, e.Version = eventstore.NewStreamID("order", fmt.Sprintf(`ü"{,%d`, s)), versions[s]
		e.PartitionKey = []string{e.Stream.String(), "shared"}[s%2]
		e.Partition = protocol.PartitionOf(e.PartitionKey, eventstore.DefaultPartitions)
		e.SchemaVersion, e.Flags, e.ContentType, e.RecordedAt = 2, 4, "text/plain", time.UnixMicro(random.Int64N(1e15)).UTC()
		if i%2 == 0 {
			e.Metadata = eventstore.Metadata{Tenant: "t", CorrelationID: "co", CausationID: "ca", Actor: "a", Headers: map[string]string{"n": fmt.Sprint(i)}}
		}
	}
	return events
}

// importSource yields events and then failure, if any. It reuses its payload buffer, as a database driver may.
func importSource(events []eventstore.RecordedEvent, failure error) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		var buffer []byte
		for _, e := range events {
			buffer = append(buffer[:0], e.Data...)
			if e.Data = buffer; !yield(e, nil) {
				return
			}
		}
		if failure != nil {
			yield(eventstore.RecordedEvent{}, failure)
		}
	}
}

func mustImport(t *testing.T, store *pgstore.Store, events []eventstore.RecordedEvent, cfg pgstore.ImportConfig, skipped int64) {
	t.Helper()
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Actor: "not stored"})
	got, err := store.Import(ctx, importSource(events, nil), cfg)
	if want := (postgres.ImportResult{Imported: int64(len(events)) - skipped, Skipped: skipped}); err != nil || got != want {
		t.Fatalf("import: %+v, %v, want %+v", got, err, want)
	}
}

func wantImported(t *testing.T, store *pgstore.Store, want []eventstore.RecordedEvent) {
	t.Helper()
	got := logEvents(t, store, eventstore.Position{})
	if len(got) != len(want) {
		t.Fatalf("the log has %d events, want %d", len(got), len(want))
	}
	for i, e := range got {
		e.Flags &^= eventstore.FlagMoved
		if e.Position = want[i].Position; !reflect.DeepEqual(e, want[i]) {
			t.Fatalf("event %d:\n got %+v\nwant %+v", i, e, want[i])
		}
	}
	if defects, err := store.Check(t.Context(), 5); err != nil || len(defects) > 0 {
		t.Errorf("check: %v, %v", defects, err)
	}
}

func TestImportStoresEveryField(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, pooler := range []bool{false, true} {
		const schema = "Day-Book"
		pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema, RangeSize: 100}))
		if pooler {
			pool = poolBehindPooler(t, pool, 2, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec })
		} else {
			pool = rolePool(t, pool, schema)
		}
		store := openStore(t, pool, pgstore.Config{Schema: schema, TransactionPooler: pooler, MaxConns: 1, Routes: routes()})
		events := randomHistory(350, 7) // more than the table partitions hold
		mustImport(t, store, events[:5], pgstore.ImportConfig{}, 0)
		mustImport(t, store, events, pgstore.ImportConfig{}, 5)
		wantImported(t, store, events)
		if n := queryValue[int](t, pool, `SELECT count(*) FROM "Day-Book".outbox`); n != 0 {
			t.Errorf("%d outbox rows without Publish", n)
		}
		last := events[len(events)-1]
		mustAppend(t, store, eventstore.To(last.Stream, eventstore.Exactly(last.Version), newEvent("next")))
		if got := streamEvents(t, store, last.Stream); len(got) != int(last.Version)+1 || got[last.Version].PartitionKey != last.PartitionKey {
			t.Errorf("stream after an append: got %+v, want one more event with the same partition key", got)
		}
	}
}

func TestImportRefusesBadInput(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	events := randomHistory(4, 1)
	mustImport(t, store, events[:2], pgstore.ImportConfig{}, 0)
	refuse := func(input []eventstore.RecordedEvent, kind error, text string) {
		t.Helper()
		got, err := store.Import(t.Context(), importSource(input, nil), pgstore.ImportConfig{})
		if !errors.Is(err, kind) || !strings.Contains(err.Error(), text) || got != (postgres.ImportResult{}) {
			t.Errorf("got %+v, %v, want %v with %q", got, err, kind, text)
		}
	}
	for text, change := range map[string]func(*eventstore.RecordedEvent){
		"needs version 4":            func(e *eventstore.RecordedEvent) { e.Version = 5 },
		"out of sequence":            func(e *eventstore.RecordedEvent) { e.Version = 3 },
		"needs version 1":            func(e *eventstore.RecordedEvent) { e.Stream.ID = "new" },
		"counts from 0":              func(e *eventstore.RecordedEvent) { e.Version = 0 },
		"uuid.NewSHA1":               func(e *eventstore.RecordedEvent) { e.ID = uuid.Nil },
		"Catalog.Encode":             func(e *eventstore.RecordedEvent) { e.ContentType = "" },
		"not valid JSON":             func(e *eventstore.RecordedEvent) { e.ContentType, e.Data = "application/json", []byte(`{"a`) },
		"occurs twice":               func(e *eventstore.RecordedEvent) { e.ID = events[2].ID },
		"RecordedAt":                 func(e *eventstore.RecordedEvent) { e.RecordedAt = time.Time{} },
		"check the unit":             func(e *eventstore.RecordedEvent) { e.RecordedAt = time.Unix(1.7e12, 0) },
		"ahead of the store's clock": func(e *eventstore.RecordedEvent) { e.RecordedAt = time.Now().Add(5 * time.Hour) },
		"event 4 (stream ":           func(e *eventstore.RecordedEvent) { e.Type = "" },
	} {
		input := slices.Clone(events)
		change(&input[3])
		refuse(input, eventstore.ErrInvalid, text)
	}
	refuse(events[3:], eventstore.ErrInvalid, "needs version 3")
	refuse(randomHistory(4, 1), eventstore.ErrConflict, "is stored with ID")
	for text, change := range map[string]func(*eventstore.RecordedEvent){
		"another payload":       func(e *eventstore.RecordedEvent) { e.Data = []byte("other") },
		`not "other"`:           func(e *eventstore.RecordedEvent) { e.Type = "other" },
		"another SchemaVersion": func(e *eventstore.RecordedEvent) { e.SchemaVersion++ },
		"another ContentType":   func(e *eventstore.RecordedEvent) { e.ContentType = "text/html" },
		"with RecordedAt":       func(e *eventstore.RecordedEvent) { e.RecordedAt = e.RecordedAt.Add(time.Second) },
		"another Actor":         func(e *eventstore.RecordedEvent) { e.Metadata.Actor = "other" },
		`another header "n"`:    func(e *eventstore.RecordedEvent) { e.Metadata.Headers = map[string]string{"n": "other"} },
	} {
		input := slices.Clone(events)
		change(&input[0])
		refuse(input, eventstore.ErrConflict, text)
	}
	mustExec(t, pool, `UPDATE daybook.streams SET closed = true`)
	refuse(events, eventstore.ErrStreamClosed, "closed")
	mustImport(t, store, events[:2], pgstore.ImportConfig{}, 2)
	wantImported(t, store, events[:2])
}

func TestImportDropsTheCharsetOfJSON(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{})
	events := randomHistory(1, 1)
	events[0].ContentType, events[0].Data = "application/json; charset=UTF-8", []byte("{}")
	mustImport(t, store, events, pgstore.ImportConfig{}, 0)
	events[0].ContentType = "application/json"
	wantImported(t, store, events)
}

func TestImportResumesAfterAFailure(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, c := range []struct{ events, bytes, stored int }{{5010, 1, 5000}, {6, 1 << 20, 4}} {
		var hookErr error
		store, _ := freshStore(t, pgstore.Config{Inline: livetest.InlineFunc(func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return hookErr })})
		events := randomHistory(c.events, 3)
		for i := range events {
			events[i].Data = make([]byte, c.bytes)
		}
		got, err := store.Import(t.Context(), importSource(events, errBad), pgstore.ImportConfig{})
		if !errors.Is(err, errBad) || got != (postgres.ImportResult{Imported: int64(c.stored)}) {
			t.Fatalf("failing source: got %+v, %v, want its error and the first chunk imported", got, err)
		}
		hookErr = errBad
		got, err = store.Import(t.Context(), importSource(events, nil), pgstore.ImportConfig{})
		if !errors.Is(err, errBad) || got != (postgres.ImportResult{Skipped: int64(c.stored)}) {
			t.Fatalf("failing hook: got %+v, %v, want its error and the first chunk skipped", got, err)
		}
		hookErr = nil
		mustImport(t, store, events[c.stored-2:], pgstore.ImportConfig{}, 2)
		wantImported(t, store, events)
	}
}

func TestImportWithConcurrentWriters(t *testing.T) {
	t.Parallel()
	other, pool := freshStore(t, pgstore.Config{})
	events := randomHistory(50, 5)
	var second errgroup.Group
	var secondResult postgres.ImportResult
	var hooked []eventstore.RecordedEvent
	store := openStore(t, pool, pgstore.Config{Inline: livetest.InlineFunc(func(_ context.Context, _ pgx.Tx, written []eventstore.RecordedEvent) error {
		hooked = written
		mustAppend(t, other, eventstore.To(newStream("live"), eventstore.NoStream, newEvent("later")))
		if head, err := other.SafeHead(t.Context()); err != nil || !head.Before(written[0].Position) {
			t.Errorf("the safe head is %v (%v), but position %v is not committed", head, err, written[0].Position)
		}
		second.Go(func() (err error) {
			secondResult, err = other.Import(t.Context(), importSource(events, nil), pgstore.ImportConfig{})
			return err
		})
		awaitBlocked(t, pool, 1)
		return nil
	})})
	store.SetIdleLimit(time.Hour)
	mustImport(t, store, events[:30], pgstore.ImportConfig{}, 0)
	if err := second.Wait(); err != nil || secondResult != (postgres.ImportResult{Imported: 20, Skipped: 30}) {
		t.Fatalf("second import: got %+v, %v, want 20 imported and 30 skipped", secondResult, err)
	}
	log := logEvents(t, other, eventstore.Position{})
	wantImported(t, other, slices.Insert(events, 30, log[30]))
	if !reflect.DeepEqual(hooked, log[:30]) {
		t.Errorf("the hook got %+v", hooked)
	}
}

func TestImportPublishesTheSameMessagesAsAppend(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	appended, _ := freshStore(t, pgstore.Config{Routes: routes()})
	imported, pool := freshStore(t, pgstore.Config{Routes: routes()})
	events := randomHistory(60, 2)
	border := 1
	for events[border].Stream != events[border-1].Stream {
		border++
	}
	mustExec(t, pool, `SELECT setval('daybook.log_position', $1)`, 4095-border) // a run crosses a block boundary
	for _, e := range events {
		mustAppend(t, appended, eventstore.Write{Stream: e.Stream, Expected: eventstore.AnyVersion, PartitionKey: e.PartitionKey, Events: []eventstore.EventData{e.EventData}})
	}
	mustImport(t, imported, events[:40], pgstore.ImportConfig{Publish: true, RunEffects: true}, 0)
	mustImport(t, imported, events, pgstore.ImportConfig{Publish: true, RunEffects: true}, 40)
	wantImported(t, imported, events)
	for _, route := range routes() {
		messages := func(store *pgstore.Store) []eventstore.OutboxMessage {
			list := readOutbox(t, store.Outbox(), protocol.OutboxQuery{Topic: route.Topic, Partition: protocol.AllPartitions, Limit: 17})
			for i := range list {
				list[i].Position, list[i].RecordedAt = eventstore.Position{}, time.Time{}
			}
			return list
		}
		if got, want := messages(imported), messages(appended); len(want) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("topic %s:\n got %+v\nwant %+v", route.Topic, got, want)
		}
	}
	if queryValue[bool](t, pool, `SELECT min(recorded_at) < now() - interval '1 day' FROM daybook.outbox`) {
		t.Error("outbox rows are backdated, so their subscribers would be declared lost")
	}
}

func TestImportRoutesBeforeItsTransaction(t *testing.T) {
	t.Parallel()
	pool, locks := pgtest.New(t), -1
	store := openStore(t, pool, pgstore.Config{Routes: []eventstore.Route{{Topic: "t", Where: func(eventstore.StreamID, eventstore.EventData) bool {
		locks = queryValue[int](t, pool, `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
			WHERE d.datname = current_database() AND l.relation = 'daybook.streams'::regclass AND l.mode = 'RowExclusiveLock'`)
		return true
	}}}})
	if mustImport(t, store, randomHistory(1, 1), pgstore.ImportConfig{Publish: true}, 0); locks != 0 {
		t.Errorf("the route ran with %d locks on streams", locks)
	}
}

func TestImportWarnsOfSagasAndSubscriptions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var log livetest.LogBuffer
	store, pool := freshStore(t, pgstore.Config{Logger: log.Logger()})
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind, source)
		VALUES ('saga-checkout', 1, 'saga', ''), ('subscribed', 1, 'projection', 'topic orders'), ('local', 1, 'projection', '')`)
	for _, publish := range []bool{true, false} {
		_, err := store.Import(t.Context(), func(func(eventstore.RecordedEvent, error) bool) {}, pgstore.ImportConfig{Publish: publish})
		livetest.Check(t, err)
		if got := log.String(); !strings.Contains(got, "saga-checkout") || strings.Contains(got, "subscribed") == publish || strings.Contains(got, "local") {
			t.Errorf("wrong warnings with Publish %t:\n%s", publish, got)
		}
	}
}

// Otherwise each command that only reads an imported stream would search the log for its last event.
func TestImportRecordsTheLastEvents(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	events := randomHistory(40, 4)
	mustImport(t, store, events[:20], pgstore.ImportConfig{}, 0)
	mustImport(t, store, events, pgstore.ImportConfig{}, 20)
	const sql = `SELECT count(*) FROM daybook.streams s JOIN daybook.events e USING (stream_id, version) WHERE e.id = s.last_event_id`
	if got := queryValue[int](t, pool, sql); got != 4 {
		t.Errorf("%d streams name their last event, want 4", got)
	}
}
