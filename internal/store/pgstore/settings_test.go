package pgstore_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// Migrate must read the applied migrations after it has waited for the lock. A SERIALIZABLE snapshot would predate the
// wait.
func TestConcurrentMigrateUnderSerializableDefault(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.Empty(t, pgtest.WithMaxConns(8), pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["default_transaction_isolation"] = "serializable"
	}))
	for _, err := range concurrently(8, func(int) error { return postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}) }) {
		if err != nil {
			t.Error(err)
		}
	}
}

// With another encoding, stored text would not match the text of other clients and would hash to different partitions.
func TestOtherEncodingsAreRefused(t *testing.T) {
	t.Parallel()
	latinClient := pgtest.WithPoolConfig(func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["client_encoding"] = "LATIN1" })
	pool := pgtest.Empty(t, latinClient)
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{}); err == nil || !strings.Contains(err.Error(), "client_encoding is LATIN1") {
		t.Errorf("Migrate: got %v, want an error that names client_encoding", err)
	}
	if _, err := pgstore.New(t.Context(), pool, pgstore.Config{}); err == nil || !strings.Contains(err.Error(), "client_encoding is LATIN1") {
		t.Errorf("New: got %v, want an error that names client_encoding", err)
	}
	for _, encoding := range []string{"LATIN1", "SQL_ASCII"} {
		admin := pgtest.Empty(t)
		cfg := admin.Config()
		name := "other_" + strings.ToLower(encoding) + fmt.Sprint(time.Now().UnixNano())
		mustExec(t, admin, "CREATE DATABASE "+name+" ENCODING '"+encoding+"' LOCALE_PROVIDER libc LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0")
		cfg.ConnConfig.Database = name
		other, err := pgxpool.NewWithConfig(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		if err := postgres.Migrate(t.Context(), other, postgres.MigrateConfig{}); err == nil || !strings.Contains(err.Error(), "UTF8") {
			t.Errorf("%s: got %v, want an error that asks for UTF8", encoding, err)
		}
		other.Close()
		mustExec(t, admin, "DROP DATABASE "+name+" WITH (FORCE)")
	}
}

// The driver would silently wrap these times around to plausible values.
func TestAppendRejectsOutOfRangeClock(t *testing.T) {
	t.Parallel()
	for _, now := range []time.Time{time.Unix(1<<61, 0), time.Date(-5000, 1, 1, 0, 0, 0, 0, time.UTC)} {
		store, _ := freshStore(t, pgstore.Config{Clock: func() time.Time { return now }})
		_, err := store.Append(t.Context(), eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
		if !errors.Is(err, eventstore.ErrInvalid) || !strings.Contains(err.Error(), "Clock") {
			t.Errorf("clock at %v: got %v, want ErrInvalid that names Clock", now, err)
		}
	}
}

func TestNilPool(t *testing.T) {
	t.Parallel()
	if _, err := pgstore.New(t.Context(), nil, pgstore.Config{}); err == nil || !strings.Contains(err.Error(), "pool is nil") {
		t.Errorf("New: got %v, want a nil pool error", err)
	}
	if err := postgres.Migrate(t.Context(), nil, postgres.MigrateConfig{}); err == nil || !strings.Contains(err.Error(), "pool is nil") {
		t.Errorf("Migrate: got %v, want a nil pool error", err)
	}
}

// The text output settings of a session do not affect reads, with few or many table partitions.
func TestReadsIgnoreOutputFormatSettings(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 100}), pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["bytea_output"] = "escape"
		c.ConnConfig.RuntimeParams["DateStyle"] = "German"
		c.ConnConfig.RuntimeParams["timezone"] = "Asia/Kathmandu"
	}))
	store, stream := openStore(t, pool, pgstore.Config{}), newStream("s")
	event := eventstore.EventData{Type: "test.bytes", Data: []byte{0, '\\', 'x', 255}, Metadata: eventstore.Metadata{Headers: map[string]string{"a": "b"}}}
	for round, n := range []int{1, 2000} { // The second append fills more than 16 table partitions.
		events := make([]eventstore.EventData, n)
		for i := range events {
			events[i] = event
		}
		result := mustAppend(t, store, eventstore.To(stream, eventstore.AnyVersion, events...))
		tx := beginTx(t, pool)
		for _, reader := range []eventstore.StreamReader{store, livetest.InTx(store, tx)} {
			for e, err := range reader.ReadStream(t.Context(), stream, eventstore.Range{From: result.Versions[stream]}) {
				if err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
				if string(e.Data) != string(event.Data) || e.Metadata.Headers["a"] != "b" || !e.RecordedAt.Equal(result.RecordedAt) {
					t.Errorf("round %d: got %+v, want the appended event", round, e)
				}
			}
		}
		mustCommit(t, tx)
	}
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.ranges`); n <= 16 {
		t.Errorf("got %d table partitions, want more than 16", n)
	}
}

// Under REPEATABLE READ, a page would be read with an older snapshot and miss events that committed since. The store
// must therefore not inherit the default isolation level of the role or database.
func TestStoreIgnoresDefaultIsolation(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.RuntimeParams["default_transaction_isolation"] = "repeatable read"
	}))
	store := openStore(t, pool, pgstore.Config{})
	id := newStream("s")
	mustAppend(t, store, eventstore.To(id, eventstore.NoStream, newEvent("1")))

	writer, err := pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		t.Fatal(err)
	}
	mustAppend(t, livetest.InTx(store, writer), eventstore.To(id, eventstore.Exactly(1), newEvent("2")))
	reader, err := store.Pool().Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = queryValue[int](t, reader, `SELECT 1`)
	mustCommit(t, writer)
	safe, events, err := store.HeadSteps(t.Context(), reader, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if safe != int64(len(events)) || len(events) != 2 {
		t.Errorf("got safe head %d and %d events, want 2 and 2", safe, len(events))
	}
	if err := reader.Rollback(t.Context()); err != nil {
		t.Error(err)
	}
	if got := queryValue[string](t, pool, `SHOW transaction_isolation`); got != "repeatable read" {
		t.Errorf("the caller's pool has isolation %s, want repeatable read", got)
	}
}
