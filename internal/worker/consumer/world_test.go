package consumer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const testConsumer = "tested"

// clockPoll is how often a worker with blocked keys reads a custom clock.
const clockPoll = 20 * time.Millisecond

var testRef = Ref{Store: "daybook", Name: testConsumer, Version: 1}

// manualClock is a clock that only the test advances.
type manualClock struct {
	mu  sync.Mutex
	now time.Time
}

func newManualClock() *manualClock { return &manualClock{now: time.Now()} }

func (s *manualClock) Now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (s *manualClock) advance(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.now = s.now.Add(d)
}

// world is a store with one consumer. It is also the consumer's [Applier], which inserts each event into the table
// seen.
type world struct {
	t     testing.TB
	pool  *pgxpool.Pool
	store *pgstore.Store
	// handle, if set, is called for each event after its row is inserted.
	handle func(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error
	// untimedInserts keeps a slow database from using up Config.Timeout before handle is called.
	untimedInserts bool
}

func newWorld(t testing.TB) *world {
	t.Helper()
	pool := pgtest.New(t)
	store := livetest.Store(t, pool, pgstore.Config{})
	w := &world{t: t, pool: pool, store: store}
	w.exec("CREATE TABLE seen (n bigint GENERATED ALWAYS AS IDENTITY, position bigint, key text, value text)")
	w.exec("INSERT INTO daybook.consumers (consumer, version, kind) VALUES ($1, 1, 'projection')", testConsumer)
	w.exec(`INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition)
	        SELECT $1, 1, 0, 0, partitions - 1 FROM daybook.store`, testConsumer)
	return w
}

// Plan implements [Applier].
func (w *world) Plan(_ context.Context, events []eventstore.RecordedEvent) (Plan, error) {
	return &worldPlan{w, events}, nil
}

// Relaxed implements [Applier].
func (w *world) Relaxed() bool { return false }

type worldPlan struct {
	w      *world
	events []eventstore.RecordedEvent
}

// Load implements [Plan].
func (p *worldPlan) Load(*pgx.Batch) {}

// Apply implements [Plan].
func (p *worldPlan) Apply(ctx context.Context, tx pgx.Tx, _ *pgx.Batch) error {
	for i, e := range p.events {
		err := p.w.insert(ctx, tx, e)
		if err == nil && p.w.handle != nil {
			err = p.w.handle(ctx, Guard(tx), e)
		}
		if err == nil {
			err = CheckOpen(tx)
		}
		if err != nil {
			return &EventError{Index: i, Err: err}
		}
	}
	return nil
}

func (w *world) insert(ctx context.Context, tx pgx.Tx, e eventstore.RecordedEvent) error {
	if w.untimedInserts {
		defer service.PauseTimeout(ctx)()
	}
	_, err := tx.Exec(ctx, "INSERT INTO seen (position, key, value) VALUES ($1, $2, $3)", e.Position.Ordinal(), e.PartitionKey, string(e.Data))
	return err
}

// append appends one event per payload to the stream of key, and returns the last position.
func (w *world) append(key string, values ...string) eventstore.Position {
	w.t.Helper()
	var events []eventstore.EventData
	for _, v := range values {
		events = append(events, eventstore.EventData{Type: "test.happened", Data: []byte(v)})
	}
	r, err := w.store.Append(context.Background(), eventstore.To(eventstore.StreamID{Category: "s", ID: key}, eventstore.AnyVersion, events...))
	if err != nil {
		w.t.Fatal(err)
	}
	return r.Token.Marks()[0].Position
}

func (w *world) worker(cfg Config) *Worker {
	return w.workerFor(w.store.Log(), cfg)
}

func (w *world) workerFor(source Source, cfg Config) *Worker {
	w.t.Helper()
	if cfg.Timeout == 0 {
		cfg.Timeout = DefaultTimeout
	}
	if err := cfg.Validate(); err != nil {
		w.t.Fatal(err)
	}
	return New(Spec{Ref: testRef, Applier: w}, source, cfg)
}

// run runs a worker until stop is called or the test ends.
func (w *world) run(worker *Worker) (stop func()) {
	w.t.Helper()
	return livetest.Start(w.t, func(ctx context.Context) error { return runAlone(ctx, w.pool, worker) })
}

// runAlone runs workers on a private pool of the minimum size, like a separate process.
func runAlone(ctx context.Context, user *pgxpool.Pool, workers ...*Worker) error {
	pool, err := service.Open(user, user.Config(), service.MinConns)
	if err != nil {
		return err
	}
	defer pool.Close()
	return Run(ctx, pool, workers...)
}

func (w *world) exec(sql string, args ...any) int64 {
	w.t.Helper()
	return livetest.Exec(w.t, w.pool, sql, args...)
}

func queryValue[T any](w *world, sql string, args ...any) T {
	w.t.Helper()
	return livetest.QueryValue[T](w.t, w.pool, sql, args...)
}

// appliedValues returns the payloads of the applied events in the order of their application.
func (w *world) appliedValues() []string {
	w.t.Helper()
	return livetest.QueryColumn[string](w.t, w.pool, "SELECT value FROM seen ORDER BY n")
}

func (w *world) eventually(description string, condition func() bool) {
	w.t.Helper()
	livetest.Eventually(w.t, description, condition, w.dump)
}

// dump describes the blocked keys and the consumer's state for a failure message.
func (w *world) dump() string {
	return queryValue[string](w, `SELECT coalesce((SELECT string_agg(p::text, E'\n') FROM (SELECT sequence, state, due_at, first_position, last_position, queued
	        FROM daybook.parked LIMIT 20) p), 'no key is blocked') || E'\n' ||
	    (SELECT state || ' ' || reason FROM daybook.consumers WHERE consumer = $1) ||
	    (SELECT ' at ' || floor || ' revision ' || parked_rev FROM daybook.segments WHERE consumer = $1)`, testConsumer)
}

// waitForCheckpoint waits until all events up to p are applied or belong to blocked keys.
func (w *world) waitForCheckpoint(p eventstore.Position) {
	w.t.Helper()
	w.eventually("the checkpoint reaches "+p.String(), func() bool { return w.checkpoint() >= p.Ordinal() })
}

func (w *world) checkpoint() int64 {
	return queryValue[int64](w, "SELECT floor FROM daybook.segments WHERE consumer = $1", testConsumer)
}

// keyState returns the state of a blocked key, or "" if the key is not blocked.
func (w *world) keyState(key string) string {
	return queryValue[string](w, "SELECT coalesce((SELECT state FROM daybook.parked WHERE consumer = $1 AND sequence = $2), '')", testConsumer, "s-"+key)
}

func (w *world) waitForKeyState(key, state string) {
	w.t.Helper()
	w.eventually(fmt.Sprintf("%s becomes %q", key, state), func() bool { return w.keyState(key) == state })
}

// deadLetter holds some columns of a stored dead letter.
type deadLetter struct {
	State, Kind         string
	Attempts, Round     int
	Errors, FirstErrors []string
	Data                string
	ID                  uuid.UUID
}

// deadLetter returns the only dead letter of a key.
func (w *world) deadLetter(key string) deadLetter {
	w.t.Helper()
	rows, err := w.pool.Query(context.Background(), `SELECT state, kind, attempts, round, errors, first_errors, convert_from(data, 'UTF8'), letter
	    FROM daybook.letters WHERE sequence = $1`, "s-"+key)
	if err != nil {
		w.t.Fatal(err)
	}
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[deadLetter])
	if err != nil || len(all) != 1 {
		w.t.Fatalf("got %d dead letters of key %s and error %v, want exactly one", len(all), key, err)
	}
	return all[0]
}

// startRedrive creates a redrive of the open dead letters that match the SQL condition where.
func (w *world) startRedrive(rate float64, canary, maxFailures int, where string) (id uuid.UUID) {
	w.t.Helper()
	id = uuid.New()
	err := pgx.BeginFunc(context.Background(), w.pool, func(tx pgx.Tx) error {
		ctx := context.Background()
		_, err := tx.Exec(ctx, `INSERT INTO daybook.redrives (redrive, consumer, version, actor, selection, rate, canary, most, items)
		    VALUES ($1, $2, 1, 'test', 'all', $3, $4, $5, 0)`, id, testConsumer, rate, canary, maxFailures)
		if err != nil {
			return err
		}
		_, err = tx.Exec(ctx, `WITH i AS (
		      INSERT INTO daybook.redrive_items (redrive, item, letter, topic, sequence, partition)
		      SELECT $1, row_number() OVER (ORDER BY position), letter, topic, sequence, partition FROM daybook.letters
		       WHERE consumer = $2 AND state IN ('retrying', 'parked') AND `+where+` RETURNING 1)
		    UPDATE daybook.redrives SET items = (SELECT count(*) FROM i), state = CASE WHEN (SELECT count(*) FROM i) = 0 THEN 'done' ELSE 'running' END
		     WHERE redrive = $1`, id, testConsumer)
		return err
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return id
}

func (w *world) redriveState(id uuid.UUID) string {
	return queryValue[string](w, "SELECT state FROM daybook.redrives WHERE redrive = $1", id)
}

var errBad = errors.New("it is bad")

// permanent classifies every error as permanent.
func permanent(error) eventstore.FailureKind { return eventstore.Permanent }

// valueSet is a set of payloads that a test changes while handlers read it.
type valueSet struct {
	mu     sync.Mutex
	values map[string]bool
	n      map[string]int // calls of contains, by payload
}

func newValueSet(values ...string) *valueSet {
	s := &valueSet{values: map[string]bool{}, n: map[string]int{}}
	for _, v := range values {
		s.values[v] = true
	}
	return s
}

func (s *valueSet) contains(v string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.n[v]++
	return s.values[v]
}

func (s *valueSet) remove(v ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range v {
		delete(s.values, v)
	}
}

func (s *valueSet) lookups(v string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.n[v]
}

// failOn makes the handler fail for the payloads in s.
func (w *world) failOn(s *valueSet) {
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		if s.contains(string(e.Data)) {
			return fmt.Errorf("value %s: %w", e.Data, errBad)
		}
		return nil
	}
}
