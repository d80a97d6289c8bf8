package deadletter

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const partitions = 64

var operator = Options{Actor: "ann@desk", Reason: "fixed in 1.4.2"}

// fixture is a store on a temporary database, with its Letters.
type fixture struct {
	t       testing.TB
	pool    *pgxpool.Pool
	store   *pgstore.Store
	letters *Letters
	base    time.Time
}

func newFixture(t testing.TB, cfg Config) *fixture {
	t.Helper()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	letters, err := tools.New(pool, cfg)
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t: t, pool: pool, store: store, letters: letters, base: time.Now().UTC().Truncate(time.Microsecond)}
}

func (fx *fixture) exec(sql string, args ...any) {
	fx.t.Helper()
	livetest.Exec(fx.t, fx.pool, sql, args...)
}

func queryValue[T any](fx *fixture, sql string, args ...any) T {
	fx.t.Helper()
	return livetest.QueryValue[T](fx.t, fx.pool, sql, args...)
}

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// append appends an event to the stream order-<id>, whose ID is also the partition key.
func (fx *fixture) append(id string, data string) eventstore.RecordedEvent {
	fx.t.Helper()
	s := eventstore.NewStreamID("order", id)
	e := eventstore.EventData{
		Type: "order.paid", Data: []byte(data), ContentType: "text/plain",
		Metadata: eventstore.Metadata{Actor: "shop", Headers: map[string]string{"trace": "t1"}},
	}
	if _, err := fx.store.Append(fx.t.Context(), eventstore.To(s, eventstore.AnyVersion, e)); err != nil {
		fx.t.Fatal(err)
	}
	var last eventstore.RecordedEvent
	for e, err := range fx.store.ReadStream(fx.t.Context(), s, eventstore.Range{}) {
		if err != nil {
			fx.t.Fatal(err)
		}
		last = e
	}
	return last
}

// worker simulates a consumer's worker by making the same changes to the database.
type worker struct {
	fx         *fixture
	owner      parking.Owner
	set        *parking.Set
	checkpoint int64
	epoch      int64
	rev        int64
}

// worker installs a consumer and acquires its only segment.
func (fx *fixture) worker(consumer string) *worker {
	fx.t.Helper()
	fx.exec(`INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 1, 'projection')`, consumer)
	fx.exec(`INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ($1, 1, 0, 0, $2)`, consumer, partitions-1)
	wk := &worker{fx: fx, owner: parking.Owner{Schema: "daybook", Consumer: consumer, Version: 1}}
	wk.acquire()
	return wk
}

// acquire takes the lease and loads the blocked keys, as a worker does at its start and after it was fenced.
func (wk *worker) acquire() {
	wk.fx.t.Helper()
	err := wk.fx.pool.QueryRow(wk.fx.t.Context(), `UPDATE daybook.segments SET owner = 'me', epoch = epoch + 1, expires_at = clock_timestamp() + interval '1 hour'
		WHERE consumer = $1 RETURNING epoch, parked_rev, floor`, wk.owner.Consumer).Scan(&wk.epoch, &wk.rev, &wk.checkpoint)
	if err != nil {
		wk.fx.t.Fatal(err)
	}
	wk.set = must[*parking.Set](wk.fx.t)(parking.Load(wk.fx.t.Context(), wk.fx.pool, wk.owner, 0, partitions-1))
}

// commit commits c and moves the checkpoint, as the end of a batch does.
func (wk *worker) commit(ctx context.Context, checkpoint int64, c *parking.Changes) error {
	tx, err := wk.fx.pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(ctx)) }()
	var b pgx.Batch
	b.Queue(`SELECT daybook.commit_batch($1, 1, 0, $2, $3, $4, $5, '{}', '{}', '{}', '{}', $6)`,
		wk.owner.Consumer, wk.epoch, wk.rev, wk.checkpoint, checkpoint, c.AddsOrRemovesKeys())
	c.Queue(&b)
	if err := tx.SendBatch(ctx, &b).Close(); err != nil {
		return err
	}
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	wk.checkpoint = checkpoint
	if c.AddsOrRemovesKeys() {
		wk.rev++
	}
	c.Committed(time.Now())
	return nil
}

func (wk *worker) mustCommit(checkpoint int64, c *parking.Changes) {
	wk.fx.t.Helper()
	if err := wk.commit(wk.fx.t.Context(), checkpoint, c); err != nil {
		wk.fx.t.Fatal(err)
	}
}

// fenced reports whether a commit is rejected because the worker's state is stale.
func (wk *worker) fenced() bool {
	wk.fx.t.Helper()
	err := wk.commit(wk.fx.t.Context(), wk.checkpoint, wk.set.Change())
	var pg *pgconn.PgError
	if err != nil && (!errors.As(err, &pg) || pg.Code != "DB002") {
		wk.fx.t.Fatal(err)
	}
	return err != nil
}

// fail records a permanent failure of e, which parks its key. It returns the ID of the dead letter.
func (wk *worker) fail(e eventstore.RecordedEvent, cause string) uuid.UUID {
	wk.fx.t.Helper()
	c := wk.set.Change()
	c.Park(wk.failure(e, cause))
	wk.mustCommit(max(wk.checkpoint, e.Position.Ordinal()), c)
	return parking.DeadLetterID(wk.owner, "", e.Position)
}

func (wk *worker) failure(e eventstore.RecordedEvent, cause string) parking.Failure {
	return parking.Failure{
		Message: e, Kind: eventstore.Permanent, Handler: "orders", At: wk.fx.base,
		Err: fmt.Errorf("orders: book %s: %w", e.Stream, errors.New(cause)),
	}
}

// queue queues e behind the dead letter of its key.
func (wk *worker) queue(e eventstore.RecordedEvent) {
	wk.fx.t.Helper()
	c := wk.set.Change()
	c.Skip(parking.Key{PartitionKey: e.PartitionKey}, e.Position)
	wk.mustCommit(max(wk.checkpoint, e.Position.Ordinal()), c)
}

// advanceTo moves the checkpoint to e, as if all events up to it had succeeded.
func (wk *worker) advanceTo(e eventstore.RecordedEvent) {
	wk.fx.t.Helper()
	wk.mustCommit(e.Position.Ordinal(), wk.set.Change())
}

// drain applies the queued events of a partition key, and releases the key.
func (wk *worker) drain(sequence string, events ...eventstore.RecordedEvent) {
	wk.fx.t.Helper()
	key := parking.Key{PartitionKey: sequence}
	for _, e := range events {
		c := wk.set.Change()
		c.Advance(key, e.Position, 1)
		wk.mustCommit(wk.checkpoint, c)
	}
	c := wk.set.Change()
	c.Release(key)
	wk.mustCommit(wk.checkpoint, c)
}

func wantRefused(t testing.TB, err error, parts ...string) {
	t.Helper()
	if !errors.Is(err, ErrRefused) {
		t.Fatalf("got %v, want a refusal", err)
	}
	var r *RefusedError
	if !errors.As(err, &r) || r.What == "" {
		t.Errorf("got %v, want a RefusedError that names the operation", err)
	}
	wantText(t, err.Error(), parts...)
}

func wantText(t testing.TB, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(text, p) {
			t.Errorf("%q lacks %q", text, p)
		}
	}
}

// appendKeyed appends the first event of a stream, with an explicit partition key.
func (fx *fixture) appendKeyed(category, id, key string) eventstore.RecordedEvent {
	fx.t.Helper()
	s := eventstore.NewStreamID(category, id)
	write := eventstore.To(s, eventstore.NoStream, eventstore.EventData{Type: "order.line", Data: []byte("x")})
	write.PartitionKey = key
	if _, err := fx.store.Append(fx.t.Context(), write); err != nil {
		fx.t.Fatal(err)
	}
	for e, err := range fx.store.ReadStream(fx.t.Context(), s, eventstore.Range{}) {
		if err != nil {
			fx.t.Fatal(err)
		}
		return e
	}
	fx.t.Fatal("nothing was stored")
	return eventstore.RecordedEvent{}
}

// waitUntil waits until a query returns true.
func (fx *fixture) waitUntil(what, sql string, args ...any) {
	fx.t.Helper()
	livetest.Until(fx.t, fx.pool, what, sql, args...)
}

// tools has what App and the CLI call.
var tools internals
