package delivery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

func mail(key string, n int) outbox.Message {
	return outbox.Message{Topic: "mail", Key: key, Type: "mail.send", Data: fmt.Append(nil, n)}
}

func begin(t *testing.T, pool *pgxpool.Pool, opts pgx.TxOptions) pgx.Tx {
	t.Helper()
	tx, err := pool.BeginTx(t.Context(), opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	return tx
}

func commit(t *testing.T, tx pgx.Tx) {
	t.Helper()
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func queryValue[T any](t *testing.T, q pgsql.DB, sql string, args ...any) T {
	t.Helper()
	return livetest.QueryValue[T](t, q, sql, args...)
}

// stored returns the payloads of the outbox in order of position.
func stored(t *testing.T, q pgsql.DB, schema string) []string {
	t.Helper()
	return queryValue[[]string](t, q, `SELECT coalesce(array_agg(convert_from(data, 'UTF8') ORDER BY first_position), '{}') FROM `+
		pgx.Identifier{schema, "outbox"}.Sanitize()+` WHERE first_position = last_position AND stream_id IS NULL`)
}

func TestEnqueueStoresEveryField(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	ctx := eventstore.WithMetadata(t.Context(), eventstore.Metadata{
		Tenant: "acme", Actor: "nobody", Headers: map[string]string{"a": "ctx", "b": "ctx"},
	})
	full := outbox.Message{
		Topic: "mail 😀", Key: "k\nö", ID: testID, Type: "mail.send", SchemaVersion: 3, ContentType: "text/plain", Data: []byte{0, 1, 255}, Flags: -9,
		Metadata: eventstore.Metadata{CorrelationID: "c", CausationID: "p", Actor: "ada", Headers: map[string]string{"a": "own"}},
	}
	tx := begin(t, pool, pgx.TxOptions{})
	if err := outbox.Enqueue(ctx, tx, full, outbox.Message{Topic: "t", Key: "k", Type: "x"}); err != nil {
		t.Fatal(err)
	}
	commit(t, tx)

	type row struct {
		first, last                                                  int64
		partition, schemaVersion, flags                              int
		topic, key, typ, contentType, tenant, corr, caus, actor, sql string
		id                                                           uuid.UUID
		headers, data                                                []byte
	}
	rows, err := pool.Query(t.Context(), `SELECT first_position, last_position, partition, schema_version, flags, topic, key, type, content_type,
		tenant, correlation_id, causation_id, actor, concat(stream_id, from_version, to_version), id, headers, data
		FROM daybook.outbox WHERE recorded_at BETWEEN now() - interval '1 hour' AND now() + interval '1 hour' ORDER BY first_position`)
	if err != nil {
		t.Fatal(err)
	}
	got, err := pgx.CollectRows(rows, func(r pgx.CollectableRow) (v row, err error) {
		return v, r.Scan(&v.first, &v.last, &v.partition, &v.schemaVersion, &v.flags, &v.topic, &v.key, &v.typ, &v.contentType,
			&v.tenant, &v.corr, &v.caus, &v.actor, &v.sql, &v.id, &v.headers, &v.data)
	})
	if err != nil || len(got) != 2 {
		t.Fatalf("got %d rows, %v; want 2", len(got), err)
	}
	headers, err := protocol.DecodeHeaders(got[0].headers)
	if err != nil || headers["a"] != "own" || headers["b"] != "ctx" || len(headers) != 2 {
		t.Errorf("headers %q, %v", headers, err)
	}
	if !bytes.Equal(got[0].data, full.Data) {
		t.Errorf("data %v", got[0].data)
	}
	a, b := got[0], got[1]
	a.headers, a.data, b.headers, b.data = nil, nil, nil, nil
	want := row{
		first: a.first, last: a.first, partition: protocol.PartitionOf(full.Key, eventstore.DefaultPartitions), schemaVersion: 3, flags: -9,
		topic: full.Topic, key: full.Key, typ: full.Type, contentType: "text/plain", tenant: "acme", corr: "c", caus: "p", actor: "ada", id: testID,
	}
	if fmt.Sprint(a) != fmt.Sprint(want) {
		t.Errorf("row\n%+v\nwant\n%+v", a, want)
	}
	want = row{
		first: b.first, last: b.first, partition: protocol.PartitionOf("k", eventstore.DefaultPartitions), schemaVersion: 1,
		topic: "t", key: "k", typ: "x", contentType: "application/octet-stream", tenant: "acme", actor: "nobody", id: b.id,
	}
	if fmt.Sprint(b) != fmt.Sprint(want) || b.id.Version() != 7 || got[1].data == nil || b.first <= a.first {
		t.Errorf("row\n%+v\nwant\n%+v", b, want)
	}
}

func TestEnqueueKeepsOrderAndFollowsTheTransaction(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	ctx := t.Context()
	tx := begin(t, pool, pgx.TxOptions{})
	var want []string
	var batch []outbox.Message
	for i := range 500 {
		batch = append(batch, mail(fmt.Sprint("key", i%7), i))
		want = append(want, fmt.Sprint(i))
	}
	if err := outbox.Enqueue(ctx, tx, batch...); err != nil {
		t.Fatal(err)
	}
	undone, err := tx.Begin(ctx) // a savepoint
	if err != nil {
		t.Fatal(err)
	}
	if err := outbox.Enqueue(ctx, undone, mail("key", 1000)); err != nil {
		t.Fatal(err)
	}
	if err := undone.Rollback(ctx); err != nil {
		t.Fatal(err)
	}
	kept, err := tx.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := outbox.Enqueue(ctx, kept, mail("key", 500)); err != nil {
		t.Fatal(err)
	}
	commit(t, kept)
	if err := outbox.Enqueue(ctx, tx); err != nil {
		t.Errorf("no messages: %v", err)
	}
	commit(t, tx)
	if got := stored(t, pool, "daybook"); !slices.Equal(got, append(want, "500")) {
		t.Errorf("stored %v, want 0 to 500", got)
	}

	lost := begin(t, pool, pgx.TxOptions{})
	if err := outbox.Enqueue(ctx, lost, mail("key", 9999)); err != nil {
		t.Fatal(err)
	}
	if err := lost.Rollback(ctx); err != nil {
		t.Fatal(err)
	}
	if got := stored(t, pool, "daybook"); len(got) != 501 {
		t.Errorf("got %d messages after a rollback, want 501", len(got))
	}
}

// Rolling back a savepoint undoes the writer's registration. The next Enqueue must register again, or a reader could
// skip its position.
func TestEnqueueRegistersAgainAfterSavepointRollback(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	ctx := t.Context()
	locks := func(tx pgx.Tx) int {
		return queryValue[int](t, tx, `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`)
	}
	tx := begin(t, pool, pgx.TxOptions{})
	point, err := tx.Begin(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := outbox.Enqueue(ctx, point, mail("a", 1)); err != nil {
		t.Fatal(err)
	}
	if n := locks(tx); n != 1 {
		t.Errorf("got %d registrations inside the savepoint, want 1", n)
	}
	if err := point.Rollback(ctx); err != nil {
		t.Fatal(err)
	}
	if n := locks(tx); n != 0 {
		t.Errorf("got %d registrations after the rollback, want 0", n)
	}
	for i := range 2 {
		if err := outbox.Enqueue(ctx, tx, mail("a", 2+i)); err != nil {
			t.Fatal(err)
		}
		if n := locks(tx); n != 1 {
			t.Errorf("got %d registrations for one transaction, want 1", n)
		}
	}
}

func TestEnqueueRejectsInvalidInput(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	good := mail("key", 1)
	with := func(change func(*outbox.Message)) outbox.Message {
		m := good
		change(&m)
		return m
	}
	tx := begin(t, pool, pgx.TxOptions{})
	for name, c := range map[string]struct {
		m     outbox.Message
		field string
	}{
		"no topic":                {with(func(m *outbox.Message) { m.Topic = "" }), "messages[1].Topic"},
		"long topic":              {with(func(m *outbox.Message) { m.Topic = strings.Repeat("x", 201) }), "messages[1].Topic"},
		"tab in topic":            {with(func(m *outbox.Message) { m.Topic = "a\tb" }), "messages[1].Topic"},
		"no key":                  {with(func(m *outbox.Message) { m.Key = "" }), "messages[1].Key"},
		"long key":                {with(func(m *outbox.Message) { m.Key = strings.Repeat("x", 513) }), "messages[1].Key"},
		"zero byte in key":        {with(func(m *outbox.Message) { m.Key = "a\x00" }), "messages[1].Key"},
		"invalid UTF-8 in key":    {with(func(m *outbox.Message) { m.Key = "\xff" }), "messages[1].Key"},
		"no type":                 {with(func(m *outbox.Message) { m.Type = "" }), "messages[1].Type"},
		"invalid UTF-8 in type":   {with(func(m *outbox.Message) { m.Type = "\xff" }), "messages[1].Type"},
		"invalid content type":    {with(func(m *outbox.Message) { m.ContentType = "\x00" }), "messages[1].ContentType"},
		"negative schema version": {with(func(m *outbox.Message) { m.SchemaVersion = -1 }), "messages[1].SchemaVersion"},
		"invalid tenant":          {with(func(m *outbox.Message) { m.Metadata.Tenant = "\xff" }), "messages[1].Metadata.Tenant"},
		"invalid header":          {with(func(m *outbox.Message) { m.Metadata.Headers = map[string]string{"h": "\x00"} }), "messages[1].Metadata.Headers[h]"},
		"large data":              {with(func(m *outbox.Message) { m.Data = make([]byte, 64<<20+1) }), "messages[1].Data"},
	} {
		err := outbox.Enqueue(t.Context(), tx, good, c.m)
		var invalid *eventstore.InvalidError
		if !errors.As(err, &invalid) || invalid.Field != c.field || invalid.Remedy == "" {
			t.Errorf("%s: %v", name, err)
		}
	}
	bad := eventstore.WithMetadata(t.Context(), eventstore.Metadata{Tenant: "\xff"})
	var invalid *eventstore.InvalidError
	if err := outbox.Enqueue(bad, tx, good); !errors.As(err, &invalid) || invalid.Field != "context.Metadata.Tenant" {
		t.Errorf("metadata of the context: %v", err)
	}
	if err := outbox.Enqueue(t.Context(), tx, make([]outbox.Message, 10_001)...); !errors.As(err, &invalid) || invalid.Field != "messages" {
		t.Errorf("too many messages: %v", err)
	}
	if err := outbox.Enqueue(t.Context(), nil, good); !errors.As(err, &invalid) || invalid.Field != "tx" {
		t.Errorf("no transaction: %v", err)
	}
	if err := outbox.Schema("a\x00b").Enqueue(t.Context(), tx, good); !errors.As(err, &invalid) || invalid.Field != "Schema" {
		t.Errorf("invalid schema name: %v", err)
	}
	// The transaction is still usable.
	if err := outbox.Enqueue(t.Context(), tx, good); err != nil {
		t.Fatal(err)
	}
	commit(t, tx)
	if got := stored(t, pool, "daybook"); len(got) != 1 {
		t.Errorf("stored %v, want one message", got)
	}
}

func TestEnqueueIntoAnotherSchema(t *testing.T) {
	t.Parallel()
	const schema = "Other-Store"
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{Schema: schema, Partitions: 3}))
	tx := begin(t, pool, pgx.TxOptions{})
	if err := outbox.Schema(schema).Enqueue(t.Context(), tx, mail("key", 1)); err != nil {
		t.Fatal(err)
	}
	commit(t, tx)
	if got := stored(t, pool, schema); len(got) != 1 {
		t.Errorf("stored %v, want one message", got)
	}
	if got, want := queryValue[int](t, pool, `SELECT partition FROM "Other-Store".outbox`), protocol.PartitionOf("key", 3); got != want {
		t.Errorf("partition %d, want %d", got, want)
	}
	tx = begin(t, pool, pgx.TxOptions{})
	if err := outbox.Enqueue(t.Context(), tx, mail("key", 1)); err == nil || !strings.Contains(err.Error(), `no store here: migrate it, or name its schema`) {
		t.Errorf("no store in the default schema: %v", err)
	}
}

// At every isolation level, Enqueue changes no setting except to make the commit synchronous.
func TestEnqueuePreservesSettings(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	const settings = `SELECT string_agg(name || '=' || setting, ' ' ORDER BY name) FROM pg_settings
		WHERE name NOT LIKE 'daybook%' AND name <> 'synchronous_commit'`
	for _, opts := range []pgx.TxOptions{{}, {IsoLevel: pgx.RepeatableRead}, {IsoLevel: pgx.Serializable}} {
		for _, mode := range []string{"off", "local", "on"} {
			tx := begin(t, pool, opts)
			livetest.Exec(t, tx, `SET LOCAL synchronous_commit = `+mode)
			before := queryValue[string](t, tx, settings)
			if err := outbox.Enqueue(t.Context(), tx, mail("key", 1)); err != nil {
				t.Fatal(err)
			}
			if after := queryValue[string](t, tx, settings); after != before {
				t.Errorf("%v: settings were\n%s\nand are\n%s", opts, before, after)
			}
			want := mode
			if mode == "off" {
				want = "on"
			}
			if got := queryValue[string](t, tx, `SELECT current_setting('synchronous_commit')`); got != want {
				t.Errorf("synchronous_commit was %s and is %s, want %s", mode, got, want)
			}
			commit(t, tx)
		}
	}
	if got := stored(t, pool, "daybook"); len(got) != 9 {
		t.Errorf("stored %v, want 9 messages", got)
	}
}

// Text and bytes are stored unchanged in every query mode, including those used behind a pooler.
func TestEnqueueInEveryQueryMode(t *testing.T) {
	t.Parallel()
	shared := pgtest.New(t)
	for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheDescribe, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
		cfg := shared.Config()
		cfg.ConnConfig.DefaultQueryExecMode = mode
		pool := livetest.Connect(t, cfg)
		tx := begin(t, pool, pgx.TxOptions{})
		m := outbox.Message{Topic: "t", Key: `k'"\` + mode.String(), Type: `a,{}"`, Data: []byte{0, '\\', '"', 255}}
		if err := outbox.Enqueue(t.Context(), tx, m, outbox.Message{Topic: "t", Key: "k", Type: "x"}); err != nil {
			t.Errorf("%v: %v", mode, err)
			continue
		}
		commit(t, tx)
		if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outbox WHERE key = $1 AND type = $2 AND data = $3`, m.Key, m.Type, m.Data); n != 1 {
			t.Errorf("%v: got %d matching rows, want 1", mode, n)
		}
	}
}

func TestEnqueueExplainsDatabaseErrors(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	livetest.Exec(t, pool, `SELECT setval('daybook.log_position', (SELECT max(next_position) FROM daybook.ranges))`)
	err := outbox.Enqueue(t.Context(), begin(t, pool, pgx.TxOptions{}), mail("key", 1))
	if err == nil || !strings.Contains(err.Error(), "no range for the next position: keep Run of a store running") {
		t.Errorf("beyond the last range: %v", err)
	}
	holder := begin(t, pool, pgx.TxOptions{})
	livetest.Exec(t, holder, `LOCK TABLE daybook.outbox`)
	tx := begin(t, pool, pgx.TxOptions{})
	livetest.Exec(t, tx, `SET LOCAL lock_timeout = '10ms'`)
	if err := outbox.Enqueue(t.Context(), tx, mail("key", 1)); !errors.Is(err, eventstore.ErrBusy) || !eventstore.IsRetryable(err) {
		t.Errorf("locked table: got %v, want a retryable ErrBusy", err)
	}
}
