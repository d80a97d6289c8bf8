package projection

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/retry"
	"github.com/daybook-go/daybook/internal/worker/retry/retrytest"
	"github.com/daybook-go/daybook/outbox/deadletter"
)

// steppedLog releases events on a simulated clock. The clock advances only when the worker is idle, to the next arrival
// or due retry. Any delay is therefore caused by the worker's scheduling, and not by the machine.
type steppedLog struct {
	consumer.Source
	w        *fixture
	consumer string
	arrivals []arrival

	mu    sync.Mutex
	at    time.Time
	spins int
	idle  chan struct{} // closed when no arrivals or retries remain
}

type arrival struct {
	at       time.Time
	position eventstore.Position
}

func (l *steppedLog) now() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.at
}

// arrived returns the number of events that have arrived.
func (l *steppedLog) arrived() int {
	now := l.now()
	n, _ := slices.BinarySearchFunc(l.arrivals, now, func(a arrival, now time.Time) int {
		if a.at.After(now) {
			return 1
		}
		return -1
	})
	return n
}

func (l *steppedLog) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page, err := l.Source.ReadPage(ctx, after, f, limit)
	n := l.arrived()
	if err != nil || n == len(l.arrivals) {
		return page, err
	}
	end := eventstore.PositionAt(l.arrivals[n].position.Ordinal() - 1)
	if page.Through.After(end) {
		page.Through = end
	}
	page.Events = slices.DeleteFunc(page.Events, func(e eventstore.RecordedEvent) bool { return e.Position.After(end) })
	return page, err
}

// Wait advances the clock, because the worker calls it only when it is idle.
func (l *steppedLog) Wait(ctx context.Context, after eventstore.Position) error {
	var due *time.Time
	var busy bool
	err := l.w.pool.QueryRow(context.WithoutCancel(ctx), `SELECT min(due_at), coalesce(bool_or(state = 'draining'), false) FROM daybook.parked WHERE consumer = $1`, l.consumer).Scan(&due, &busy)
	if err != nil {
		return err
	}
	l.mu.Lock()
	next := time.Time{}
	for _, a := range l.arrivals {
		if a.at.After(l.at) {
			next = a.at
			break
		}
	}
	unread := l.at.IsZero() || slices.ContainsFunc(l.arrivals, func(a arrival) bool { return !a.at.After(l.at) && a.position.After(after) })
	if due != nil && (next.IsZero() || due.Before(next)) {
		next = due.Add(time.Microsecond) // the worker's clock is more precise than the column
	}
	switch {
	case busy || unread || !next.IsZero() && !next.After(l.at): // work is already due
		if l.spins++; l.spins > 10_000 {
			l.mu.Unlock()
			return errors.New("the worker ignores work that is due")
		}
	case !next.IsZero():
		l.at, l.spins = next, 0
	default:
		select {
		case <-l.idle:
		default:
			close(l.idle)
		}
		l.mu.Unlock()
		<-ctx.Done()
		return ctx.Err()
	}
	l.mu.Unlock()
	return nil
}

func (l *steppedLog) pollCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.spins
}

func (l *steppedLog) awaitIdle(t *testing.T) {
	t.Helper()
	select {
	case <-l.idle:
	case <-time.After(4 * waitTimeout):
		t.Fatalf("the worker did not become idle: clock %v, %d polls, %d events applied, %d keys blocked", l.now(), l.pollCount(),
			queryValue[int](l.w, "SELECT count(*)::int FROM "+l.consumer), queryValue[int](l.w, "SELECT count(*)::int FROM daybook.parked"))
	}
}

// attempts records the time of each attempt, by message and attempt number.
type attempts struct {
	mu sync.Mutex
	at map[int]map[int]time.Time
}

func (a *attempts) note(message, attempt int, at time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.at[message] == nil {
		a.at[message] = map[int]time.Time{}
	}
	a.at[message][attempt] = at
}

// A real worker and database must match the retry model of package retrytest. Each message gets exactly the predicted
// attempts, waits no longer than the policy allows, and never waits for another message. After a redrive, the messages
// with only transient failures succeed as predicted.
func TestRetriesMatchModel(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		seed       uint64
		classified bool
	}{"unclassified": {1, false}, "classified": {2, true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkRetryModel(t, c.seed, c.classified)
		})
	}
}

func checkRetryModel(t *testing.T, seed uint64, classified bool) {
	messages := max(testscale.N(1000), 100)
	start := time.Date(2031, 5, 1, 12, 0, 0, 0, time.UTC)
	seen := attempts{at: map[int]map[int]time.Time{}}
	var source *steppedLog
	p := loggingProjection("fated", func(ctx context.Context, _ pgx.Tx, e Event[added]) error {
		seen.note(int(e.Payload.N), Attempt(ctx), source.now())
		return retrytest.Handle(seed, int(e.Payload.N), Attempt(ctx))
	})
	w := newFixture(t, p)
	source = &steppedLog{Source: w.store.Log(), w: w, consumer: "fated", idle: make(chan struct{}), at: start.Add(-time.Second)}
	for m := range messages {
		token := w.append(fmt.Sprint("m", m), added{int64(m)})
		source.arrivals = append(source.arrivals, arrival{start.Add(time.Duration(m) * 100 * time.Millisecond), token.Marks()[0].Position})
	}
	cfg := Config{Clock: source.now}
	if classified {
		cfg.Classify = retrytest.Classify
	}
	r, err := NewRunner(w.pool, source, cfg, p)
	if err != nil {
		t.Fatal(err)
	}
	stop := w.start(r)
	source.awaitIdle(t)

	delivered := map[int]int{}
	for _, n := range loggedValues(w, "fated") {
		delivered[int(n)]++
	}
	letters := map[int]deadletter.Letter{}
	deadLetters, err := letteradmin.New(w.pool, deadletter.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for after := ""; ; {
		page, err := deadLetters.List(t.Context(), deadletter.Filter{Consumer: "fated", State: deadletter.Parked, After: after, Limit: 100})
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range page.Letters {
			var m int
			if _, err := fmt.Sscanf(l.Sequence, "test-m%d", &m); err != nil {
				t.Fatal(err)
			}
			letters[m] = l
		}
		if after = page.Next; after == "" {
			break
		}
	}
	var tally retrytest.Tally
	for m := range messages {
		want, ok := retrytest.Outcome(seed, m, 5, classified)
		got := len(seen.at[m])
		extra := seen.at[m][got].Sub(source.arrivals[m].at)
		l, parked := letters[m]
		if got != want || parked == ok || (delivered[m] == 1) != ok || delivered[m] > 1 || parked && l.Attempts != want {
			t.Fatalf("message %d: %d attempts, %d rows, dead letter %+v; want %d attempts, delivered %v", m, got, delivered[m], l, want, ok)
		}
		if first := seen.at[m][1]; !first.Equal(source.arrivals[m].at) {
			t.Fatalf("message %d was first tried %v after its arrival, want no delay", m, first.Sub(source.arrivals[m].at))
		}
		if ok {
			tally.Delivered(m, got, extra)
		} else {
			tally.Parked(m, got, extra)
		}
	}
	if err := tally.Check(retry.Policy{}, classified, time.Millisecond); err != nil && messages == 1000 {
		t.Error(err)
	}
	if longest := tally.Longest(); longest > 15*time.Second+time.Millisecond {
		t.Errorf("a message waited %v, want at most 15s", longest)
	}
	t.Logf("%.1f %.1f %.1f %.1f %.1f %% at attempt 1 to 5, %.2f %% parked, %.3f attempts, p50 %v, p99 %v, longest %v", 100*tally.Succeeded(1),
		100*tally.Succeeded(2), 100*tally.Succeeded(3), 100*tally.Succeeded(4), 100*tally.Succeeded(5), 100*tally.ParkedShare(), tally.PerMessage(),
		tally.Delay(0.5), tally.Delay(0.99), tally.Longest())
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.parked"); n != len(letters) {
		t.Errorf("got %d blocked keys, want %d", n, len(letters))
	}
	if t.Failed() {
		return
	}

	// A redrive gives each dead letter another round of attempts.
	source.mu.Lock()
	source.idle, source.spins = make(chan struct{}), 0
	source.mu.Unlock()
	plan, err := deadLetters.Redrive(t.Context(), deadletter.Matching(deadletter.Filter{Consumer: "fated"}), deadletter.Options{Actor: "test", MaxFailures: -1})
	if err != nil {
		t.Fatal(err)
	}
	livetest.Eventually(t, "the plan ends", func() bool {
		plan, err = deadLetters.Plan(t.Context(), plan.ID)
		if err != nil {
			t.Fatal(err)
		}
		return !plan.Running()
	})
	stop()
	unlucky := 0
	rows := map[int]bool{}
	for _, n := range loggedValues(w, "fated") {
		rows[int(n)] = true
	}
	for m, l := range letters {
		want, ok := l.Attempts, false
		for round := 1; round <= 5 && !ok; round++ {
			want++
			err := retrytest.Handle(seed, m, want)
			if ok = err == nil; !ok && classified && retrytest.Classify(err) == eventstore.Permanent {
				break
			}
		}
		if !retrytest.IsPoison(seed, m) {
			unlucky++
		}
		again, err := deadLetters.Show(t.Context(), l.ID)
		if err != nil {
			t.Fatal(err)
		}
		state := deadletter.Parked
		if ok {
			state = deadletter.Applied
		}
		if again.Attempts != want-boolInt(ok) || again.State != state || rows[m] != ok {
			t.Errorf("message %d after the redrive: %d failures, %s, a row: %v; want %d attempts, delivered %v", m, again.Attempts, again.State, rows[m], want, ok)
		}
	}
	t.Logf("%d of %d had only transient failures; the plan: %d succeeded, %d failed", unlucky, len(letters), plan.Succeeded, plan.Failed)
}

func boolInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
