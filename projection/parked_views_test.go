package projection

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A panicking fold, an unstorable value, a constraint violation and an undecodable event each block only their own
// stream. After a fix, each stream resumes in order.
func TestViewFailuresBlockOnlyTheirKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	type text struct {
		Text string
		N    int64
		At   time.Time
	}
	var fixed atomic.Bool
	v := View[string, text]{
		Name: "going_on", Version: 1, Events: testEvents,
		Folds: []Fold[string, text]{On(ByStream, func(s text, e Event[other]) text {
			switch {
			case fixed.Load():
			case e.Payload.Text == "panic":
				panic("fold of glass")
			case e.Payload.Text == "late":
				return text{At: time.Date(300_000, 1, 1, 0, 0, 0, 0, time.UTC)}
			}
			return text{Text: e.Payload.Text, N: s.N + 1}
		})},
	}
	w := newFixture(t, v)
	w.exec(`ALTER TABLE readmodels.going_on_v1 ADD CONSTRAINT taste CHECK (text <> 'ugly')`)
	kinds := []string{"panic", "late", "ugly"}
	for i, kind := range kinds {
		w.append("good", other{fmt.Sprint(i)})
		w.append(kind, other{"before"}, other{kind})
		w.append(kind, other{"after"})
	}
	broken := encode(t, other{"x"})[0]
	broken.Data = []byte("secret \xff")
	if _, err := w.store.Append(t.Context(), eventstore.To(stream("broken"), eventstore.NoStream, broken)); err != nil {
		t.Fatal(err)
	}
	token := w.append("good", other{"last"})
	r := w.runner(withFastRetries(Config{Attempts: 2}), v)
	w.start(r)
	w.wait(token, v)
	letters := w.awaitParked(v.Name, 4)
	for i, l := range letters {
		text := l.Error + l.Sequence
		if i < 3 && (l.Sequence != "test-"+kinds[i] || l.StreamVersion != 2 || l.Attempts != 2) || strings.Contains(text, "secret") {
			t.Errorf("unexpected dead letter %d: %+v", i, l)
		}
	}
	if l := letters[3]; l.Kind != "permanent" || l.Attempts != 1 {
		t.Errorf("undecodable event: got %+v, want a permanent failure after one attempt", l)
	}
	if diff := cmp.Diff(map[string]text{"good": {Text: "last", N: 4}}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
	fixed.Store(true)
	w.exec(`ALTER TABLE readmodels.going_on_v1 DROP CONSTRAINT taste`)
	if plan := w.redrive(v.Name); plan.Succeeded != 3 || plan.Failed != 1 {
		t.Errorf("got plan %+v, want 3 successes and 1 failure", plan)
	}
	w.awaitParked(v.Name, 1)
	livetest.Until(t, w.pool, "the repaired keys have drained", "SELECT count(*) = 1 FROM daybook.parked")
	after := text{Text: "after", N: 3}
	if diff := cmp.Diff(map[string]text{"good": {Text: "last", N: 4}, "panic": after, "late": after, "ugly": after}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
}

// When a handler breaks its transaction, the other events of the batch are still applied exactly once.
func TestFailedStatementSparesRestOfBatch(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	bad := map[int64]func(context.Context, pgx.Tx) error{
		1: func(ctx context.Context, tx pgx.Tx) error { _, err := tx.Exec(ctx, "SELECT 1/0"); return err },
		2: func(ctx context.Context, tx pgx.Tx) error { _, _ = tx.Exec(ctx, "SELECT 1/0"); return nil },
		3: func(ctx context.Context, tx pgx.Tx) error { return tx.Rollback(ctx) },
		4: func(context.Context, pgx.Tx) error { panic("out of cheese") },
		5: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "INSERT INTO late VALUES (1), (1)")
			return err
		},
		6: func(ctx context.Context, tx pgx.Tx) error { _, err := tx.Exec(ctx, "rollback"); return err },
	}
	p := loggingProjection("neighbours", func(ctx context.Context, tx pgx.Tx, e Event[added]) error {
		if f := bad[e.Payload.N]; f != nil && !fixed.Load() {
			return f(ctx, tx)
		}
		return nil
	})
	w := newFixture(t, p)
	w.exec("CREATE TABLE late (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	var token eventstore.Token
	for n := range int64(30) {
		token = w.append(fmt.Sprint("s", n), added{n})
	}
	w.start(w.runner(withFastRetries(Config{Attempts: 2}), p))
	w.wait(w.append("last", added{30}), p)
	letters := w.awaitParked(p.Name, len(bad))
	for i, l := range letters {
		if l.Sequence != fmt.Sprint("test-s", i+1) || l.Attempts != 2 {
			t.Errorf("unexpected dead letter %d: %+v", i, l)
		}
	}
	seen := map[int64]int{}
	for _, n := range loggedValues(w, p.Name) {
		seen[n]++
	}
	for n := range int64(31) {
		if _, isBad := bad[n]; isBad && seen[n] != 0 || !isBad && seen[n] != 1 {
			t.Errorf("%d was applied %d times", n, seen[n])
		}
	}
	fixed.Store(true)
	w.redrive(p.Name)
	w.wait(token, p)
	if n := len(loggedValues(w, p.Name)); n != 31 {
		t.Errorf("got %d rows, want 31", n)
	}
}

// A read with a token never returns an older row, even if folds fail at random. The read fails with ErrParked while the
// key is blocked, and succeeds later.
func TestTokenReadIsNeverStaleWhenFoldsFail(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	var calls atomic.Uint64
	v := counts("flaky")
	v.Folds[0] = On(ByStream, func(c count, e Event[added]) count {
		if n := calls.Add(1); rand.New(rand.NewPCG(seed, n)).IntN(5) == 0 {
			panic("now and then")
		}
		return c.added(e)
	})
	w := newFixture(t, v)
	w.start(w.runner(withFastRetries(Config{Attempts: 1000}), v))
	var all sync.WaitGroup
	var refused atomic.Int64
	for n := range 4 {
		all.Go(func() {
			id := fmt.Sprint("s", n)
			for i := int64(1); i <= 25; i++ {
				token := w.append(id, added{1})
				for deadline := time.Now().Add(waitTimeout); ; {
					row, err := v.Get(t.Context(), w.pool, id, AtLeast(token), Within(waitTimeout))
					if errors.Is(err, ErrParked) && time.Now().Before(deadline) {
						refused.Add(1)
						continue
					}
					if err != nil || row.Events < i || row.Sum != row.Events {
						t.Errorf("after event %d of %s: got %+v, %v; want an up-to-date row", i, id, row, err)
						return
					}
					break
				}
			}
		})
	}
	all.Wait()
	if refused.Load() == 0 {
		t.Error("no read found a blocked key")
	}
	w.awaitParked(v.Name, 0)
}

// A version that restarts from the beginning has no blocked keys. An older version keeps its dead letters and blocked
// keys.
func TestRestartClearsBlockedKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var fixed atomic.Bool
	v := counts("begun_again")
	v.Folds[0] = On(ByStream, func(c count, e Event[added]) count {
		if e.Payload.N < 0 && !fixed.Load() {
			panic("below zero")
		}
		return c.added(e)
	})
	next := v
	next.Version = 2
	w := newFixture(t, v)
	w.append("a", added{-1})
	token := w.append("b", added{1})
	stop := w.start(w.runner(withFastRetries(Config{Attempts: 1}), v))
	letter := w.awaitParked(v.Name, 1)[0]
	stop()

	w.install(next)
	stop = w.start(w.runner(withFastRetries(Config{Attempts: 1}), next))
	livetest.Eventually(t, "the new version has its own dead letter", func() bool { return len(w.openDeadLetters(v.Name)) == 2 })
	stop()
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.parked WHERE version = 1"); n != 1 {
		t.Errorf("the old version has %d blocked keys, want 1", n)
	}

	// After its table is dropped, the version restarts. If the event fails again, it reuses its dead letter.
	w.exec("DROP TABLE readmodels.begun_again_v1 CASCADE")
	w.install(v)
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.parked WHERE version = 1"); n != 0 {
		t.Errorf("got %d blocked keys after the restart, want none", n)
	}
	if got := queryValue[string](w, "SELECT state || ' ' || closed_by FROM daybook.letters WHERE letter = $1", letter.ID); got != "taken over projection.Install" {
		t.Errorf("the dead letter is %s, want it taken over by Install", got)
	}
	stop = w.start(w.runner(withFastRetries(Config{Attempts: 1}), v))
	w.wait(token, v)
	livetest.Eventually(t, "the event fails again", func() bool { return len(w.openDeadLetters(v.Name)) == 2 })
	if got := queryValue[int](w, "SELECT attempts FROM daybook.letters WHERE letter = $1", letter.ID); got != 2 {
		t.Errorf("the dead letter has %d attempts, want 2", got)
	}
	stop()

	fixed.Store(true)
	w.exec("DROP TABLE readmodels.begun_again_v1 CASCADE")
	w.install(v)
	w.start(w.runner(Config{}, v))
	w.wait(token, v)
	if diff := cmp.Diff(map[string]count{"a": {-1, 1, 1}, "b": {1, 1, 1}}, rowsOf(w, v)); diff != "" {
		t.Error(diff)
	}
	if letters := w.openDeadLetters(v.Name); len(letters) != 1 || letters[0].Version != 2 {
		t.Errorf("got open dead letters %+v, want only that of version 2", letters)
	}

	// Deleting a version removes its blocked keys, but its dead letter stays readable.
	w.exec("DELETE FROM daybook.consumers WHERE consumer = 'begun_again' AND version = 2")
	if n := queryValue[int](w, "SELECT (SELECT count(*) FROM daybook.parked) + (SELECT count(*) FROM daybook.held)"); n != 0 {
		t.Errorf("got %d blocked keys and held messages, want none", n)
	}
	if letters := w.openDeadLetters(v.Name); len(letters) != 1 {
		t.Errorf("got %d dead letters, want 1", len(letters))
	}
}

// A restart waits for a worker's open transaction, and then also clears the keys that this transaction blocked.
func TestRestartWaitsForOpenBatch(t *testing.T) {
	t.Parallel()
	v := counts("begun_late")
	w := newFixture(t, v)
	w.exec("DROP TABLE readmodels.begun_late_v1 CASCADE")
	owner, err := w.pool.Begin(t.Context()) // acts as a worker: locks the segment, then blocks a key
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = owner.Rollback(context.Background()) }()
	livetest.Exec(t, owner, "UPDATE daybook.segments SET parked_rev = parked_rev + 1 WHERE consumer = $1", v.Name)
	installed := make(chan error, 1)
	go func() { installed <- Install(t.Context(), w.pool, v) }()
	livetest.Eventually(t, "Install waits for the segment's lock", func() bool {
		return queryValue[bool](w, "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')")
	})
	_, err = owner.Exec(t.Context(), `INSERT INTO daybook.parked (consumer, version, sequence, partition, state, first_position, last_position)
		VALUES ($1, 1, 'test-s', 0, 'parked', 9, 9)`, v.Name)
	if err == nil {
		err = owner.Commit(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	if err := <-installed; err != nil {
		t.Fatal(err)
	}
	if n := queryValue[int](w, "SELECT count(*)::int FROM daybook.parked"); n != 0 {
		t.Errorf("got %d blocked keys after the restart, want none", n)
	}
}
