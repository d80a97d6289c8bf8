package pgstore_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// steppedClock is a clock that moves only when step is called.
type steppedClock struct{ at atomic.Int64 }

func newSteppedClock() *steppedClock {
	c := &steppedClock{}
	c.at.Store(time.Date(2024, 2, 29, 23, 59, 59, 0, time.UTC).UnixMicro())
	return c
}

func (c *steppedClock) now() time.Time       { return time.UnixMicro(c.at.Load()).UTC() }
func (c *steppedClock) step(d time.Duration) { c.at.Add(d.Microseconds()) }
func newKey() eventstore.Claim {
	return eventstore.Claim{Scope: "s", Key: uuid.NewString(), Request: []byte("r"), Call: uuid.New()}
}
func rotationCount(t *testing.T, p *pgxpool.Pool) int {
	return queryValue[int](t, p, `SELECT turn::int FROM daybook.outcome_turn`)
}

func mustRotate(t *testing.T, store *pgstore.Store) {
	t.Helper()
	if err := store.TurnOutcomes(context.Background()); err != nil {
		t.Fatal(err)
	}
}

func mustAppendOnce(t testing.TB, store eventstore.OnceAppender, c eventstore.Claim, o eventstore.Outcome, writes ...eventstore.Write) eventstore.Outcome {
	t.Helper()
	got, err := store.AppendOnce(context.Background(), c, o, writes...)
	if err != nil {
		t.Fatalf("append once: %v", err)
	}
	return got
}

// clockedStore returns a store with a stepped clock. The current rotation period starts at that clock's time.
func clockedStore(t *testing.T, keep time.Duration) (*pgstore.Store, *pgxpool.Pool, *steppedClock) {
	t.Helper()
	clock := newSteppedClock()
	store, pool := freshStore(t, pgstore.Config{KeepKeys: keep, Clock: clock.now})
	mustExec(t, pool, `UPDATE daybook.outcome_turn SET since = $1`, clock.now())
	return store, pool, clock
}

// No key is removed within the retention, whenever keys are stored and rotation runs. All keys are removed eventually.
func TestKeysExpireOnlyAfterRetention(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const keep = time.Hour
	for name, longest := range map[string]time.Duration{"often": keep / 16, "sometimes": keep / 3, "rarely": 3 * keep} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, pool, clock := clockedStore(t, keep)
			seed := rand.Uint64()
			t.Logf("seed %d", seed)
			r := rand.New(rand.NewPCG(seed, 1))
			type stored struct {
				claim eventstore.Claim
				at    time.Time
			}
			var all []stored
			check := func() {
				t.Helper()
				left := all[:0:0]
				for _, s := range all {
					_, found, err := store.FirstOutcome(context.Background(), s.claim)
					age := clock.now().Sub(s.at)
					switch {
					case err != nil:
						t.Fatal(err)
					case !found && age <= keep:
						t.Fatalf("a key was removed after only %s, in rotation %d", age, rotationCount(t, pool))
					case found && longest <= keep/16 && age > 11*keep/4:
						t.Fatalf("a key is still stored after %s, in rotation %d", age, rotationCount(t, pool))
					}
					if found {
						left = append(left, s)
						if got := mustAppendOnce(t, store, eventstore.Claim{Scope: s.claim.Scope, Key: s.claim.Key, Request: s.claim.Request}, eventstore.Outcome{}); !got.Repeated {
							t.Fatalf("a duplicate was not recognised after %s", age)
						}
					}
				}
				all = left
			}
			for range max(testscale.N(1000), 100) {
				if r.IntN(3) == 0 { // Step to the time of the next rotation, give or take a microsecond.
					since := queryValue[time.Time](t, pool, `SELECT since FROM daybook.outcome_turn`)
					target := since.Add(keep * 5 / 4)
					if d := target.Add(time.Duration(r.IntN(3)-1) * time.Microsecond).Sub(clock.now()); d > 0 && d <= longest {
						clock.step(d)
					}
				} else {
					clock.step(time.Duration(r.Int64N(int64(longest))).Truncate(time.Microsecond))
				}
				for range r.IntN(3) {
					c := newKey()
					all = append(all, stored{c, clock.now()})
					if got := mustAppendOnce(t, store, c, eventstore.Outcome{}); !got.At.Equal(clock.now()) {
						t.Fatalf("stored at %s, want %s", got.At, clock.now())
					}
				}
				if longest > keep/16 && r.IntN(3) > 0 {
					continue // Skip this rotation check.
				}
				mustRotate(t, store)
				if testscale.Factor() >= 1 || r.IntN(3) == 0 { // A key removed too early is still missing at a later check.
					check()
				}
			}
			for range 4 * 16 * 2 {
				clock.step(keep / 32)
				mustRotate(t, store)
			}
			if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.outcomes`); n != 0 {
				t.Errorf("got %d keys long after the retention, want 0", n)
			}
		})
	}
}

func TestConcurrentRotationsRotateOnce(t *testing.T) {
	t.Parallel()
	store, pool, clock := clockedStore(t, time.Hour)
	for round := range 8 {
		before := rotationCount(t, pool)
		clock.step(time.Hour)
		for _, err := range concurrently(8, func(int) error { return store.TurnOutcomes(context.Background()) }) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if after := rotationCount(t, pool); after > before+1 {
			t.Fatalf("round %d: rotation went from %d to %d, want at most one step", round, before, after)
		}
	}
	if rotationCount(t, pool) < 2 {
		t.Error("got fewer than 2 rotations")
	}
}

// A reader of the table partition that is due to be truncated delays the rotation, but blocks nothing else.
func TestReaderDelaysRotation(t *testing.T) {
	t.Parallel()
	store, pool, clock := clockedStore(t, time.Hour)
	c := newKey()
	mustAppendOnce(t, store, c, eventstore.Outcome{})
	hasKeys := func() bool { return queryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM daybook.outcomes_0)`) }
	for rotationCount(t, pool) < 1 {
		clock.step(time.Hour / 4)
		mustRotate(t, store)
	}
	reader := beginTx(t, pool)
	queryValue[int](t, reader, `SELECT count(*) FROM daybook.outcomes`)
	for range 5 {
		clock.step(time.Hour)
		within(t, testTimeout, "a rotation", func() { mustRotate(t, store) })
	}
	if !hasKeys() || rotationCount(t, pool) != 1 {
		t.Fatalf("got keys stored %t in rotation %d, want true and 1", hasKeys(), rotationCount(t, pool))
	}
	mustAppendOnce(t, store, newKey(), eventstore.Outcome{}) // Appends are not blocked.
	mustCommit(t, reader)
	mustRotate(t, store)
	if hasKeys() || rotationCount(t, pool) != 2 {
		t.Error("the table partition was not truncated after the reader finished")
	}
	if _, found, err := store.FirstOutcome(t.Context(), c); found || err != nil {
		t.Errorf("got found %t, %v, want the key removed", found, err)
	}
}

func TestClockJumpsDoNotExpireKeys(t *testing.T) {
	t.Parallel()
	store, pool, clock := clockedStore(t, time.Hour)
	c := newKey()
	mustAppendOnce(t, store, c, eventstore.Outcome{})
	for rotationCount(t, pool) < 1 {
		clock.step(time.Hour / 4)
		mustRotate(t, store)
	}
	for range 20 { // The clock jumps back and forth, so no time passes overall.
		clock.step(-3 * time.Hour)
		mustRotate(t, store)
		clock.step(3 * time.Hour)
		mustRotate(t, store)
	}
	if turn := rotationCount(t, pool); turn != 1 {
		t.Errorf("got rotation %d, want 1", turn)
	}
	if _, found, err := store.FirstOutcome(t.Context(), c); !found || err != nil {
		t.Errorf("got found %t, %v, want the key retained", found, err)
	}
}

// Commands are sent two or three times while the key tables rotate.
func TestAppendOnceDuringRotation(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const keep = time.Hour
	store, pool, clock := clockedStore(t, keep)
	ctx, cancel := context.WithCancel(t.Context())
	var rotator, wg sync.WaitGroup
	rotator.Go(func() {
		for ctx.Err() == nil {
			clock.step(keep / 32)
			if err := store.TurnOutcomes(context.Background()); err != nil {
				t.Error(err)
				return
			}
		}
	})
	var duplicates atomic.Int32
	for w := range 4 {
		wg.Go(func() {
			for i := range max(testscale.N(1000), 100) {
				c, id := newKey(), newStream("once")
				write := eventstore.To(id, eventstore.NoStream, newEvent("1"))
				first, err := store.AppendOnce(context.Background(), c, eventstore.Outcome{}, write)
				if err != nil {
					t.Errorf("writer %d, command %d: %v", w, i, err)
					return
				}
				for range 1 + i%2 {
					_, err := store.AppendOnce(context.Background(), c, eventstore.Outcome{}, write)
					if clock.now().Sub(first.At) > keep {
						break // The key may have expired, and then the append conflicts.
					}
					if err != nil {
						t.Errorf("writer %d, command %d: %v", w, i, err)
						return
					}
					duplicates.Add(1)
				}
			}
		})
	}
	wg.Wait()
	cancel()
	rotator.Wait()
	if n := rotationCount(t, pool); n < 3 || duplicates.Load() < 50 {
		t.Errorf("only %d rotations and %d duplicates, too few for a meaningful test", n, duplicates.Load())
	}
}

// Keys also expire in a program that never calls Run.
func TestAppendOnceRotatesKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{KeepKeys: time.Second})
	await(t, "two rotations", func() bool {
		mustAppendOnce(t, store, newKey(), eventstore.Outcome{})
		return rotationCount(t, pool) >= 2
	})
}

func TestRunRotatesKeys(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{KeepKeys: time.Second})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- store.Run(ctx) }()
	await(t, "two rotations", func() bool { return rotationCount(t, pool) >= 2 })
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestRuntimeRoleRotatesKeys(t *testing.T) {
	t.Parallel()
	_, owner := freshStore(t, pgstore.Config{})
	pool := rolePool(t, owner, "daybook")
	clock := newSteppedClock()
	store := openStore(t, pool, pgstore.Config{KeepKeys: time.Hour, Clock: clock.now})
	mustExec(t, owner, `UPDATE daybook.outcome_turn SET since = $1`, clock.now())
	mustAppendOnce(t, store, newKey(), eventstore.Outcome{})
	for range 8 {
		clock.step(time.Hour / 2)
		mustRotate(t, store)
	}
	if n := queryValue[int](t, owner, `SELECT count(*) FROM daybook.outcomes`); n != 0 {
		t.Errorf("got %d keys, want 0", n)
	}
	for _, sql := range []string{
		`UPDATE daybook.outcomes SET kind = 0`, `DELETE FROM daybook.outcomes`, `TRUNCATE daybook.outcomes_0`, `UPDATE daybook.outcome_turn SET turn = 9`,
		`UPDATE daybook.store SET secret = ''`,
	} {
		if _, err := pool.Exec(t.Context(), sql); err == nil {
			t.Errorf("%s succeeded, want permission denied", sql)
		}
	}
}

func TestKeepKeysIsChecked(t *testing.T) {
	t.Parallel()
	_, pool := freshStore(t, pgstore.Config{})
	for _, keep := range []time.Duration{-1, time.Millisecond} {
		if _, err := pgstore.New(t.Context(), pool, pgstore.Config{KeepKeys: keep}); err == nil {
			t.Error(fmt.Sprint("accepted ", keep))
		}
	}
}

func TestKeysOutliveAnUnfinishedCommand(t *testing.T) {
	t.Parallel()
	store, pool, clock := clockedStore(t, time.Hour)
	mustExec(t, pool, `INSERT INTO daybook.consumers (consumer, version, kind) VALUES ('commands', 1, 'dispatcher')`)
	mustExec(t, pool, `INSERT INTO daybook.segments (consumer, version, segment, first_partition, last_partition) VALUES ('commands', 1, 0, 0, 0)`)
	mustExec(t, pool, `INSERT INTO daybook.outbox (first_position, last_position, id, partition, topic, key, type, content_type, data, recorded_at)
		SELECT p, p, gen_random_uuid(), 0, 'commands', 'k', 'pay', 'text/plain', 'x', $1 FROM nextval('daybook.log_position') p`, clock.now())
	key := newKey()
	mustAppendOnce(t, store, key, eventstore.Outcome{Kind: eventstore.OutcomeDone}) // The dispatcher then dies before its checkpoint.
	storedAfterDays := func() bool {
		for range 3 {
			clock.step(24 * time.Hour)
			mustRotate(t, store)
		}
		return queryValue[bool](t, pool, `SELECT EXISTS (SELECT FROM daybook.outcomes)`)
	}
	if !storedAfterDays() {
		t.Fatal("the key was removed, so the command would take effect again")
	}
	position := queryValue[int64](t, pool, `UPDATE daybook.segments SET floor = (SELECT max(first_position) FROM daybook.outbox) RETURNING floor`)
	var waiting queue.Table
	b := &pgx.Batch{}
	waiting.Lock(b, queue.Clock{})
	waiting.Add(b, queue.Claimant{}, 0, []queue.Addition{{State: queue.State{Position: position}}}, queue.Arrivals{})
	b.Queue(`DELETE FROM daybook.outbox`)
	if err := pool.SendBatch(t.Context(), b).Close(); err != nil {
		t.Fatal(err)
	}
	if !storedAfterDays() {
		t.Fatal("the key of a command that waits in the table was removed")
	}
	mustExec(t, pool, `DELETE FROM daybook.queued_commands`)
	if storedAfterDays() {
		t.Error("the key of a finished command was retained")
	}
}
