package pgstore_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/checks/eventstoretest"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func withNewCallID(c eventstore.Claim) eventstore.Claim {
	c.Call = uuid.New()
	return c
}

// Two stores race with one idempotency key, and the command takes effect once.
func TestIdempotencyKeyHoldsAcrossStores(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a, pool := freshStore(t, pgstore.Config{})
	stores := []*pgstore.Store{a, openStore(t, pool, pgstore.Config{Inline: livetest.InlineFunc(func(context.Context, pgx.Tx, []eventstore.RecordedEvent) error { return nil })})}
	for range max(testscale.N(100), 10) {
		c := newKey()
		ids := []eventstore.StreamID{newStream("a"), newStream("b")}
		var first atomic.Int32
		for _, err := range concurrently(16, func(i int) error {
			o, err := stores[i%2].AppendOnce(context.Background(), withNewCallID(c), eventstore.Outcome{}, eventstore.To(ids[i%2], eventstore.NoStream, newEvent("1")))
			if err == nil && !o.Repeated {
				first.Add(1)
			}
			return err
		}) {
			if err != nil {
				t.Fatal(err)
			}
		}
		if n := len(streamEvents(t, a, ids[0])) + len(streamEvents(t, a, ids[1])); n != 1 || first.Load() != 1 {
			t.Fatalf("got %d events and %d first outcomes, want 1 and 1", n, first.Load())
		}
	}
	release, err := stores[0].HoldKey(t.Context(), eventstore.Claim{Key: "k"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stores[1].HoldKey(t.Context(), eventstore.Claim{Key: "k"}); !errors.Is(err, eventstore.ErrInProgress) {
		t.Errorf("key held by the other store: got %v, want ErrInProgress", err)
	}
	release()
	release, err = stores[1].HoldKey(t.Context(), eventstore.Claim{Key: "k"})
	if err != nil {
		t.Fatal(err)
	}
	release()
}

// The response to the commit is lost. A retry with the same call ID gets its own outcome, which is not marked Repeated.
func TestUnconfirmedAppendOnceFindsItsOutcome(t *testing.T) {
	t.Parallel()
	var cutter commitCutter
	pool := cutter.newPool(t)
	for name, streams := range map[string]int{"one stream": 1, "several": 2, "no events": 0} {
		store := openStore(t, pool, pgstore.Config{MaxConns: 1})
		newWrites := func() (writes []eventstore.Write) {
			for range streams {
				writes = append(writes, eventstore.To(newStream("s"), eventstore.NoStream, newEvent("1")))
			}
			return writes
		}
		mustAppendOnce(t, store, newKey(), eventstore.Outcome{}, newWrites()...) // Prepares the statements.
		c, writes := newKey(), newWrites()
		cutter.arm([]byte("mine"))
		if _, err := store.AppendOnce(t.Context(), c, eventstore.Outcome{Text: "mine"}, writes...); !errors.Is(err, eventstore.ErrUnconfirmed) || eventstore.IsRetryable(err) {
			t.Fatalf("%s: got %v, want ErrUnconfirmed", name, err)
		}
		if got, found, err := store.FirstOutcome(t.Context(), c); err != nil || !found || got.Repeated || got.Text != "mine" {
			t.Errorf("%s: FirstOutcome = %+v, %t, %v, want the call's own outcome", name, got, found, err)
		}
		if got := mustAppendOnce(t, store, c, eventstore.Outcome{Text: "mine"}, writes...); got.Repeated || len(got.Streams) != len(writes) {
			t.Errorf("%s: retry: got %+v, want the call's own outcome", name, got)
		}
		if got := mustAppendOnce(t, store, withNewCallID(c), eventstore.Outcome{}, writes...); !got.Repeated || got.Text != "mine" {
			t.Errorf("%s: another call: got %+v, want the first outcome, marked Repeated", name, got)
		}
	}
}

// Backends are killed at random moments. Each command takes effect once, however often it is retried.
func TestAppendOnceSurvivesKilledBackends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	victim := openStore(t, namedPool(t, pool, "victim"), pgstore.Config{MaxConns: 2})
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 2))
	mustAppendOnce(t, victim, newKey(), eventstore.Outcome{}, eventstore.To(newStream("warm"), eventstore.NoStream, newEvent("1")))
	start := time.Now()
	mustAppendOnce(t, victim, newKey(), eventstore.Outcome{}, eventstore.To(newStream("warm"), eventstore.NoStream, newEvent("1")))
	usual := time.Since(start)
	failed, repeated := 0, 0
	for round := range testscale.N(250) {
		c, id := newKey(), newStream("s")
		moment := time.NewTimer(time.Duration(r.Int64N(int64(usual) + 1)))
		killed := make(chan struct{})
		go func() {
			defer close(killed)
			<-moment.C
			if _, err := pool.Exec(context.Background(), `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'victim' AND datname = current_database()`); err != nil {
				t.Error(err)
			}
		}()
		for sent := 1; ; sent++ {
			o, err := victim.AppendOnce(context.Background(), c, eventstore.Outcome{Text: "ok"}, eventstore.To(id, eventstore.NoStream, newEvent("1"), newEvent("2")))
			if err == nil {
				if o.Repeated || eventstoretest.Versions(o)[id] != 2 {
					t.Fatalf("round %d: got %+v, want the call's own outcome at version 2", round, o)
				}
				if sent > 1 {
					repeated++
				}
				break
			}
			failed++
			if sent == 20 {
				t.Fatalf("round %d: %v", round, err)
			}
		}
		<-killed
		var first eventstore.Outcome
		await(t, "the outcome", func() bool {
			got, found, err := victim.FirstOutcome(context.Background(), withNewCallID(c))
			first = got
			return err == nil && found
		})
		if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.events WHERE stream_id = $1`, id.String()); n != 2 || !first.Repeated || eventstoretest.Versions(first)[id] != 2 || first.Text != "ok" {
			t.Fatalf("round %d: got %d events and outcome %+v, want 2 and the first outcome", round, n, first)
		}
	}
	t.Logf("%d calls failed, %d commands were sent more than once", failed, repeated)
}

// namedPool returns a pool on the same database with the given application_name.
func namedPool(t *testing.T, pool *pgxpool.Pool, name string) *pgxpool.Pool {
	t.Helper()
	cfg := pool.Config()
	cfg.ConnConfig.RuntimeParams["application_name"] = name
	return livetest.Connect(t, cfg)
}

// Many writers send requests that share few keys. A lookup reads about as many pages at the end as at the start.
func TestKeyLookupCostStaysConstant(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{MaxConns: 16})
	requests := 1_200
	if testscale.Factor() >= 1 {
		requests = 400_000
	}
	keys := make([]eventstore.Claim, requests/10)
	for i := range keys {
		keys[i] = newKey()
		keys[i].Key = fmt.Sprint("key ", i)
	}
	var next atomic.Int64
	run := func(until int) {
		for _, err := range concurrently(16, func(int) error {
			for {
				i := int(next.Add(1)) - 1
				if i >= until {
					return nil
				}
				c := withNewCallID(keys[i%len(keys)])
				id := eventstore.NewStreamID("req", fmt.Sprint(i))
				if _, err := store.AppendOnce(context.Background(), c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, newEvent("1"))); err != nil {
					return err
				}
			}
		}) {
			if err != nil {
				t.Fatal(err)
			}
		}
		next.Store(int64(until))
	}
	// buffers returns the number of pages that a lookup reads with the store's settings.
	buffers := func() int {
		t.Helper()
		conn, err := store.Pool().Acquire(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Release()
		sql := strings.NewReplacer("$1", "'s'", "$2", "'key 7'").Replace(pgstore.Statements("daybook")["firstOutcome"])
		lines := livetest.QueryColumn[string](t, conn, `EXPLAIN (ANALYZE, BUFFERS, COSTS OFF, TIMING OFF, SUMMARY OFF) `+sql, pgx.QueryExecModeSimpleProtocol)
		plan := strings.Join(lines, "\n")
		if strings.Contains(plan, "Seq Scan") || strings.Contains(plan, "Rows Removed") {
			t.Errorf("the lookup reads more than one row:\n%s", plan)
		}
		n, read := 0, 0
		for _, line := range lines {
			if _, err := fmt.Sscanf(strings.TrimSpace(line), "Buffers: shared hit=%d read=%d", &n, &read); n > 0 || err == nil {
				break
			}
		}
		return n + read
	}
	run(requests / 4)
	early := buffers()
	run(requests)
	late := buffers()
	t.Logf("%d requests, %d keys: a lookup reads %d pages, and %d after a quarter of the requests", requests, len(keys), late, early)
	if late == 0 || late > early+8 || late > 24 {
		t.Errorf("a lookup reads %d pages, want about the earlier %d", late, early)
	}
	if events, outcomes := queryValue[int](t, pool, `SELECT count(*) FROM daybook.events`), queryValue[int](t, pool, `SELECT count(*) FROM daybook.outcomes`); events != len(keys) || outcomes != len(keys) {
		t.Errorf("got %d events and %d outcomes, want %d of each", events, outcomes, len(keys))
	}
}

// A lost race, a reused key and a unique violation in a hook return different errors. Only the first is retryable.
func TestAppendOnceDistinguishesViolations(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `CREATE TABLE users_own (name text PRIMARY KEY)`)
	store := openStore(t, pool, pgstore.Config{Inline: livetest.InlineFunc(func(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
		_, err := tx.Exec(ctx, `INSERT INTO users_own VALUES ($1)`, string(events[0].Data))
		return err
	})})
	id, c := newStream("s"), newKey()
	mustAppendOnce(t, store, c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, newEvent("a")))
	_, race := store.AppendOnce(t.Context(), newKey(), eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, newEvent("b")))
	other := c
	other.Request = []byte("other")
	_, reused := store.AppendOnce(t.Context(), other, eventstore.Outcome{}, eventstore.To(id, eventstore.Exactly(1), newEvent("c")))
	third := newKey()
	_, users := store.AppendOnce(t.Context(), third, eventstore.Outcome{}, eventstore.To(id, eventstore.Exactly(1), newEvent("a")))
	if !errors.Is(race, eventstore.ErrConflict) || !eventstore.IsRetryable(race) {
		t.Errorf("lost race: got %v, want a retryable conflict", race)
	}
	if !errors.Is(reused, eventstore.ErrReusedKey) || eventstore.IsRetryable(reused) {
		t.Errorf("reused key: got %v, want a non-retryable ErrReusedKey", reused)
	}
	if pgErr, ok := users.(*pgconn.PgError); !ok || pgErr.Code != "23505" || pgErr.TableName != "users_own" || eventstore.IsRetryable(users) { //nolint:errorlint // the error must not be wrapped
		t.Errorf("violation in the hook: got %v, want the unwrapped PgError", users)
	}
	if _, found, err := store.FirstOutcome(t.Context(), third); found || err != nil {
		t.Errorf("rolled-back command: got found %t, %v, want no outcome", found, err)
	}
	if n := len(streamEvents(t, store, id)); n != 1 {
		t.Errorf("got %d events, want 1", n)
	}
}

// Requests are stored as hashes that depend on the store and the key. The hashes stay valid after an epoch change.
func TestRequestsAreHashedWithASecret(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	a, pool := freshStore(t, pgstore.Config{})
	if err := postgres.Migrate(t.Context(), pool, postgres.MigrateConfig{Schema: "other"}); err != nil { // A new schema, because a copied database has the same secret.
		t.Fatal(err)
	}
	b := openStore(t, pool, pgstore.Config{Schema: "other"})
	c := newKey()
	mustAppendOnce(t, a, c, eventstore.Outcome{})
	stored := queryValue[[]byte](t, pool, `SELECT request FROM daybook.outcomes`)
	plain := sha256.Sum256(c.Request)
	other := c
	other.Key = "other"
	if len(stored) != 32 || bytes.Equal(stored, plain[:]) || bytes.Equal(stored, b.HashRequest(c)) || bytes.Equal(stored, a.HashRequest(other)) || !bytes.Equal(stored, a.HashRequest(c)) {
		t.Errorf("got stored request %x, want a hash that depends on the store and the key", stored)
	}
	if _, err := pgstore.SetEpoch(t.Context(), pool, "", pgstore.EpochNew); err != nil {
		t.Fatal(err)
	}
	again := openStore(t, pool, pgstore.Config{})
	if got := mustAppendOnce(t, again, withNewCallID(c), eventstore.Outcome{}); !got.Repeated {
		t.Error("the key was lost after the epoch change")
	}
}

// The token of a duplicate command covers the mapped messages of the original, which have their own positions.
func TestTokenOfDuplicateCoversMessages(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{Routes: routes()})
	c, id := newKey(), eventstore.NewStreamID("order", uuid.NewString())
	first := mustAppendOnce(t, store, c, eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, newEvent("1"), newEvent("2")))
	got := mustAppendOnce(t, store, withNewCallID(c), eventstore.Outcome{}, eventstore.To(id, eventstore.NoStream, newEvent("1")))
	if a, b := first.Token.Marks()[0], got.Token.Marks()[0]; !got.Repeated || a.Partition != b.Partition || b.Position.Before(a.Position) {
		t.Errorf("got mark %+v for the original and %+v for the duplicate, want the duplicate at or after the original", a, b)
	}
}
