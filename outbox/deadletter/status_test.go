package deadletter

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

func TestStatusAndHealth(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{Fresh: time.Nanosecond})
	if h := tools.Health(t.Context(), fx.letters); !h.Ready || h.State != "ok" || h.Reason != "" || len(h.Parts) != 0 {
		t.Errorf("without dead letters: got %+v, want ready", h)
	}
	orders, bills := fx.worker("orders"), fx.worker("bills")
	a, b := fx.append("a", "x"), fx.append("b", "x")
	orders.fail(a, "odd")
	orders.queue(fx.append("a", "y"))
	f := orders.failure(b, "odd")
	f.Due = fx.base.Add(time.Minute)
	c := orders.set.Change()
	c.Park(f)
	orders.mustCommit(orders.checkpoint, c)
	id := bills.fail(a, "odd")
	must[Plan](t)(fx.letters.Redrive(t.Context(), One(id), operator))

	status := must[[]parking.ConsumerStatus](t)(tools.Status(t.Context(), fx.letters))
	want := []parking.ConsumerStatus{
		{Consumer: "bills", Version: 1, Parked: 1, Oldest: fx.base, OldestParked: fx.base, Plans: 1},
		{Consumer: "orders", Version: 1, Parked: 1, Retrying: 1, Queued: 1, Oldest: fx.base, OldestParked: fx.base},
	}
	if fmt.Sprint(status) != fmt.Sprint(want) {
		t.Errorf("got\n%+v, want\n%+v", status, want)
	}
	h := tools.Health(t.Context(), fx.letters)
	if !h.Ready || len(h.Parts) != 2 || h.Parts[1].State != "parked" || !h.Parts[1].Ready {
		t.Errorf("before AlarmAfter: got %+v, want ready with a parked part", h)
	}
	fx.exec(`UPDATE daybook.parked SET since = clock_timestamp() - interval '2 hours' WHERE consumer = 'orders' AND state = 'parked'`)
	h = tools.Health(t.Context(), fx.letters)
	if h.Ready || h.State != "parked" || !h.Parts[0].Ready || h.Parts[1].Ready || time.Since(h.Since) < 2*time.Hour {
		t.Errorf("after AlarmAfter: got %+v, want orders not ready", h)
	}
	wantText(t, h.Reason, "orders v1: keys waiting for an operator: 1", "deadletter groups")
	never := must[*Letters](t)(tools.New(fx.pool, Config{AlarmAfter: -1}))
	if h := tools.Health(t.Context(), never); !h.Ready {
		t.Errorf("negative AlarmAfter: got %+v, want ready", h)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if h := tools.Health(ctx, fx.letters); h.Ready || h.State != "unreachable" {
		t.Errorf("failed query: got %+v, want unreachable", h)
	}
}

func TestStatusIsCached(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{Fresh: time.Hour})
	wk := fx.worker("orders")
	if s := must[[]parking.ConsumerStatus](t)(tools.Status(t.Context(), fx.letters)); len(s) != 0 {
		t.Fatalf("Status = %+v, want none", s)
	}
	wk.fail(fx.append("a", "x"), "odd")
	if s := must[[]parking.ConsumerStatus](t)(tools.Status(t.Context(), fx.letters)); len(s) != 0 {
		t.Errorf("second Status = %+v, want the cached empty result", s)
	}
	fresh := must[*Letters](t)(tools.New(fx.pool, Config{}))
	if s := must[[]parking.ConsumerStatus](t)(tools.Status(t.Context(), fresh)); len(s) != 1 {
		t.Errorf("Status of a new Letters = %+v, want 1 consumer", s)
	}
}

func TestPruneKeepsOpenDeadLetters(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t, Config{})
	wk := fx.worker("orders")
	open := wk.fail(fx.append("open", "x"), "odd")
	var closed []uuid.UUID
	for i := range 3 {
		closed = append(closed, wk.fail(fx.append(fmt.Sprint(i), "x"), "odd"))
	}
	for _, id := range closed {
		fx.discard(id)
	}
	wk.acquire()
	p := must[Plan](t)(fx.letters.Redrive(t.Context(), One(open), operator))
	fx.exec(`UPDATE daybook.letters SET closed_at = closed_at - interval '8 days' WHERE letter IN ($1, $2)`, closed[0], closed[1])
	// An open dead letter survives even if a manual update gave it a closing time.
	fx.exec(`UPDATE daybook.letters SET closed_at = '1970-01-01' WHERE letter = $1`, open)
	if n := must[int64](t)(fx.letters.prune(t.Context(), 7*24*time.Hour)); n != 2 {
		t.Errorf("pruned %d dead letters, want 2", n)
	}
	for i, id := range append(closed, open) {
		_, err := fx.letters.Show(t.Context(), id)
		if gone := err != nil; gone != (i < 2) {
			t.Errorf("Show of dead letter %d: got error %v, want only the first two pruned", i, err)
		}
	}
	if n := must[int64](t)(fx.letters.prune(t.Context(), 0)); n != 1 {
		t.Errorf("pruned %d dead letters, want 1", n)
	}
	if n := queryValue[int](fx, `SELECT count(*)::int FROM daybook.redrives`); n != 1 {
		t.Error("a running plan was removed")
	}
	if err := fx.letters.Cancel(t.Context(), p.ID, operator); err != nil {
		t.Fatal(err)
	}
	must[int64](t)(fx.letters.prune(t.Context(), 0))
	if n := queryValue[int](fx, `SELECT count(*)::int FROM daybook.redrives`); n != 0 {
		t.Error("a cancelled plan was not pruned")
	}
	if n := queryValue[int](fx, `SELECT count(*)::int FROM daybook.letter_actions`); n != 5 {
		t.Errorf("got %d audit records, want 3 discards, a redrive and a cancel", n)
	}
}

// Concurrent calls prune more than one batch, and count each dead letter once.
func TestPruneInBatches(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, Config{})
	fx.worker("orders")
	const all = 2*pruneBatch + 10
	fx.insertLetters("orders", all, "applied", "clock_timestamp() - interval '31 days'")
	var wg sync.WaitGroup
	var mu sync.Mutex
	var total int64
	for range 4 {
		wg.Go(func() {
			n, err := fx.letters.prune(t.Context(), 30*24*time.Hour)
			mu.Lock()
			defer mu.Unlock()
			if total += n; err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	total += must[int64](t)(fx.letters.prune(t.Context(), 30*24*time.Hour)) // a call that finds the lock taken returns early, so some may remain
	if total != all || queryValue[int](fx, `SELECT count(*)::int FROM daybook.letters`) != 0 {
		t.Errorf("pruned %d dead letters, want %d", total, all)
	}
}

// insertLetters inserts n dead letters in 20 groups and of three types, each with its own partition key.
func (fx *fixture) insertLetters(consumer string, n int, state, closedAt string) {
	fx.t.Helper()
	fx.exec(fmt.Sprintf(`
INSERT INTO daybook.letters (letter, consumer, version, sequence, partition, position, state, kind, attempts, round, fingerprint, errors, first_errors,
    first_failed_at, last_failed_at, handler, program, closed_at, id, stream_id, stream_version, type, schema_version, flags, content_type, tenant,
    correlation_id, causation_id, actor, headers, data, recorded_at)
SELECT gen_random_uuid(), $1, 1, 'order-' || i, i %% 64, 1000 + i, $2, CASE i %% 2 WHEN 0 THEN 'transient' ELSE 'permanent' END, 1, 1, lpad((i %% 20)::text, 16, '0'),
    ARRAY['book order-' || i || ': no such account', 'no such account'], ARRAY['no such account'],
    at, at + i * interval '1 ms', 'orders', 'shop@v1', %s, gen_random_uuid(), 'order-' || i, 1, 'order.type' || i %% 3, 1, 0, 'text/plain', '',
    '', '', '', '', convert_to('payload ' || i, 'UTF8'), at
  FROM generate_series(1, $3::int) i, (SELECT clock_timestamp() - interval '1 day' AS at) x`, closedAt), consumer, state, n)
}

// Run prunes, logs the start and end of the alarm, and returns when its context ends.
func TestRun(t *testing.T) {
	t.Parallel()
	var log livetest.LogBuffer
	fx := newFixture(t, Config{Fresh: time.Nanosecond, Every: 5 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	wk := fx.worker("orders")
	fx.insertLetters("orders", 3, "applied", "clock_timestamp() - interval '31 days'")
	e := fx.append("a", "x")
	id := wk.fail(e, "odd")
	fx.exec(`UPDATE daybook.parked SET since = clock_timestamp() - interval '2 hours'`)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- tools.Run(ctx, fx.letters) }()
	waitForLog(t, &log, "partition keys parked for too long")
	fx.waitUntil("old dead letters are pruned", `SELECT count(*) = 1 FROM daybook.letters`)
	c := wk.set.Change()
	l := must[parking.DeadLetter](t)(parking.ReadDeadLetter(ctx, fx.pool, wk.owner, parking.Key{PartitionKey: e.PartitionKey}))
	c.CloseDeadLetter(l, fx.base)
	c.Release(l.Key)
	wk.mustCommit(wk.checkpoint, c)
	waitForLog(t, &log, "parked-key alarm cleared")
	fx.exec(`ALTER TABLE daybook.letters RENAME TO hidden`)
	waitForLog(t, &log, "pruning dead letters failed")
	fx.exec(`ALTER TABLE daybook.hidden RENAME TO letters`)
	waitForLog(t, &log, "pruning dead letters recovered")
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if n := strings.Count(log.String(), `msg="partition keys parked for too long`); n != 1 {
		t.Errorf("got %d alarms, want 1", n)
	}
	must[Detail](t)(fx.letters.Show(t.Context(), id))
}

// waitForLog waits until the log contains text.
func waitForLog(t testing.TB, log *livetest.LogBuffer, text string) {
	t.Helper()
	livetest.Eventually(t, "the log contains "+text, func() bool { return strings.Contains(log.String(), text) }, log.String)
}

func TestConfig(t *testing.T) {
	t.Parallel()
	_, err := tools.New(nil, Config{Retention: -1, Every: -1, Fresh: -1, Timeout: -1, Schema: "a\x00"})
	if err == nil {
		t.Fatal("New accepted an invalid Config")
	}
	wantText(t, err.Error(), "pool is nil", "Config.Retention", "Config.Every", "Config.Fresh", "Config.Timeout", "Config.Schema")
	fx := newFixture(t, Config{Schema: "Not There"})
	_, err = fx.letters.List(t.Context(), Filter{})
	if err == nil {
		t.Fatal("List succeeded on a missing schema")
	}
	wantText(t, err.Error(), `schema "Not There"`, "daybook migrate")
}
