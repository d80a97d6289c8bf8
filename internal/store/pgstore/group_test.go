package pgstore_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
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
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// gatedStore holds the calls passed to join until release, so that they form one group.
type gatedStore struct {
	*pgstore.Store
	t       *testing.T
	gate    sync.RWMutex
	holding bool
	grouped atomic.Int64 // appends committed by groups since the gate closed
}

func openGated(t *testing.T, pool *pgxpool.Pool, cfg pgstore.Config) *gatedStore {
	g := &gatedStore{Store: openStore(t, pool, cfg), t: t}
	g.GroupAlways()
	g.WatchGroups(g.gate.RLock, func(n int) { g.grouped.Add(int64(n)); g.gate.RUnlock() })
	t.Cleanup(g.release)
	return g
}

func (g *gatedStore) join(call func() error) <-chan error {
	g.t.Helper()
	if !g.holding {
		g.gate.Lock()
		g.holding = true
		g.grouped.Store(0)
	}
	before, result := g.WaitingForGroup(), make(chan error, 1)
	go func() { result <- call() }()
	await(g.t, "the append to be queued", func() bool { return g.WaitingForGroup() > before })
	return result
}

func (g *gatedStore) joinAppend(ctx context.Context, writes ...eventstore.Write) <-chan error {
	return g.join(func() error { _, err := g.Append(ctx, writes...); return err })
}

func (g *gatedStore) joinOnce(key eventstore.Claim, got *eventstore.Outcome, writes ...eventstore.Write) <-chan error {
	return g.join(func() (err error) {
		*got, err = g.AppendOnce(g.t.Context(), key, eventstore.Outcome{}, writes...)
		return err
	})
}

func (g *gatedStore) release() {
	if g.holding {
		g.holding = false
		g.gate.Unlock()
	}
}

func (g *gatedStore) want(want error, results ...<-chan error) {
	g.t.Helper()
	for i, result := range results {
		var err error
		within(g.t, testTimeout, "the append", func() { err = <-result })
		if !errors.Is(err, want) {
			g.t.Fatalf("call %d: got %v, want %v", i, err, want)
		}
	}
}

func (g *gatedStore) wantGrouped(n int) {
	g.t.Helper()
	if got := g.grouped.Load(); got != int64(n) {
		g.t.Errorf("groups committed %d appends, want %d", got, n)
	}
}

func firstWrite(data string) eventstore.Write {
	return eventstore.To(newStream("s"), eventstore.NoStream, newEvent(data))
}

func wantPayloads(t *testing.T, pool *pgxpool.Pool, want string) {
	t.Helper()
	if got := queryValue[string](t, pool, `SELECT coalesce(string_agg(encode(data, 'escape'), ' ' ORDER BY data), '') FROM daybook.events`); got != want {
		t.Errorf("stored %q, want %q", got, want)
	}
}

func TestGroupMembersGetTheirOwnResults(t *testing.T) {
	t.Parallel()
	pool, ctx := pgtest.New(t), t.Context()
	g := openGated(t, pool, pgstore.Config{MaxConns: 1})
	taken, closed, known, twice := firstWrite("old"), firstWrite("old"), newKey(), newKey()
	mustAppendOnce(t, g, known, eventstore.Outcome{}, taken, closed)
	mustExec(t, pool, `UPDATE daybook.streams SET closed = true WHERE stream_id = $1`, closed.Stream.String())
	leaving, leave := context.WithCancel(ctx)
	defer leave()

	var repeated, overtaken, fresh eventstore.Outcome
	conflict := g.joinAppend(ctx, firstWrite("half"), taken)
	first := g.joinAppend(ctx, firstWrite("new"))
	refused := g.joinAppend(ctx, eventstore.To(closed.Stream, eventstore.AnyVersion, newEvent("closed")))
	repeat := g.joinOnce(withNewCallID(known), &repeated, firstWrite("repeat"))
	duplicate := g.joinOnce(twice, &overtaken, firstWrite("duplicate"))
	cancelled := g.joinAppend(leaving, firstWrite("cancelled"))
	last := g.joinOnce(newKey(), &fresh, firstWrite("new"))
	mustAppendOnce(t, g, withNewCallID(twice), eventstore.Outcome{}, firstWrite("direct"))
	leave()
	if err := <-cancelled; !errors.Is(err, context.Canceled) || errors.Is(err, eventstore.ErrUnconfirmed) {
		t.Errorf("cancelled while queued: got %v, want context.Canceled without ErrUnconfirmed", err)
	}
	g.release()

	g.want(nil, first, repeat, duplicate, last)
	g.want(eventstore.ErrConflict, conflict)
	g.want(eventstore.ErrStreamClosed, refused)
	if !repeated.Repeated || !overtaken.Repeated || fresh.Repeated {
		t.Errorf("Repeated: known key %v, duplicate key %v, new key %v", repeated.Repeated, overtaken.Repeated, fresh.Repeated)
	}
	wantPayloads(t, pool, "direct new new old old")
	if n := queryValue[int](t, pool, `SELECT count(DISTINCT xmin::text) FROM daybook.events WHERE data = 'new'`); n != 1 {
		t.Errorf("%d transactions, want 1", n)
	}
	eventstoretest.Check(t, g.Store)
}

func TestGroupMemberWithARejectedRowFailsAlone(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `ALTER TABLE daybook.events ADD CONSTRAINT no_bad CHECK (data <> 'bad')`)
	g := openGated(t, pool, pgstore.Config{})
	a, bad, b := g.joinAppend(t.Context(), firstWrite("a")), g.joinAppend(t.Context(), firstWrite("bad")), g.joinAppend(t.Context(), firstWrite("b"))
	g.release()
	g.want(nil, a, b)
	if err, ok := errors.AsType[*pgconn.PgError](<-bad); !ok || err.ConstraintName != "no_bad" {
		t.Errorf("got %v, want a violation of no_bad", err)
	}
	wantPayloads(t, pool, "a b")
}

func TestGroupDoesNotWaitForOtherTransactions(t *testing.T) {
	t.Parallel()
	pool, ctx := pgtest.New(t), t.Context()
	g := openGated(t, pool, pgstore.Config{MaxConns: 5})
	existing, created, key := newStream("s"), firstWrite("tx"), newKey()
	mustAppend(t, g, eventstore.To(existing, eventstore.NoStream, newEvent("1")))
	tx := beginTx(t, pool)
	mustAppend(t, livetest.InTx(g.Store, tx), eventstore.To(existing, eventstore.AnyVersion, newEvent("2")), created)
	mustExec(t, tx, `SELECT pg_advisory_xact_lock($1)`, pgstore.KeyLock(g.Store, "key", key))

	lockedStream := g.joinAppend(ctx, eventstore.To(existing, eventstore.AnyVersion, newEvent("3")))
	lockedKey, free := g.joinOnce(key, new(eventstore.Outcome), firstWrite("key")), g.joinAppend(ctx, firstWrite("a"))
	g.release()
	g.want(nil, free)
	g.wantGrouped(1)

	creating, free := g.joinAppend(ctx, created), g.joinAppend(ctx, firstWrite("b"))
	g.release()
	g.want(nil, free)
	wantPayloads(t, pool, "1 a b")

	mustCommit(t, tx)
	g.want(nil, lockedStream, lockedKey)
	g.want(eventstore.ErrConflict, creating)
	wantPayloads(t, pool, "1 2 3 a b key tx")
}

func TestGroupOutlivesACancelledMember(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t)
	mustExec(t, pool, `CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS $$ BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END $$`)
	mustExec(t, pool, `CREATE TRIGGER hold AFTER INSERT ON daybook.events FOR EACH ROW WHEN (NEW.data = 'held') EXECUTE FUNCTION hold()`)
	g := openGated(t, pool, pgstore.Config{MaxConns: 2})
	tx := beginTx(t, pool)
	mustExec(t, tx, `SELECT pg_advisory_xact_lock(1)`)
	leaving, leave := context.WithCancel(t.Context())
	defer leave()
	reused := firstWrite("left")
	left, held := g.joinAppend(leaving, reused), g.joinAppend(t.Context(), firstWrite("held"))
	clear(reused.Events[0].Data)
	g.release()
	awaitBlocked(t, pool, 1)
	leave()
	if err := <-left; !errors.Is(err, eventstore.ErrUnconfirmed) || !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled in flight: got %v, want ErrUnconfirmed and context.Canceled", err)
	}
	within(t, testTimeout, "an append behind a stalled group", func() { mustAppend(t, g, firstWrite("next")) })
	mustCommit(t, tx)
	g.want(nil, held)
	wantPayloads(t, pool, "held left next")
}

func TestUnconfirmedGroupIsNotRetried(t *testing.T) {
	t.Parallel()
	var cutter commitCutter
	pool := cutter.newPool(t)
	g := openGated(t, pool, pgstore.Config{MaxConns: 1})
	mustAppend(t, g, firstWrite("prepared"))
	marked := newStream("s")
	a := g.joinAppend(t.Context(), eventstore.To(marked, eventstore.AnyVersion, newEvent("a")))
	b := g.joinAppend(t.Context(), firstWrite("b"))
	cutter.arm([]byte(marked.ID))
	g.release()
	g.want(eventstore.ErrUnconfirmed, a, b)
	wantPayloads(t, pool, "a b prepared")
}

// randomMember returns writes to up to three streams of member m. One in eight has a conflict.
func randomMember(r *rand.Rand, m int, versions map[eventstore.StreamID]eventstore.Version) (writes []eventstore.Write) {
	for i, s := range r.Perm(3)[:1+r.IntN(3)] {
		id := eventstore.NewStreamID([]string{"hot", "cold"}[s%2], fmt.Sprintf(`%d,"{%d}`, m, s))
		w := eventstore.To(id, eventstore.Exactly(versions[id]+eventstore.Version(r.IntN(8)/7)))
		w.NewIDs, w.PartitionKey = true, strings.Repeat("k", r.IntN(3))
		for range max(r.IntN(6), 1-i) {
			text := func(s string) string { return strings.Repeat(s, r.IntN(3)) }
			w.Events = append(w.Events, eventstore.EventData{
				ID: uuid.New(), Type: "t" + text("t"), ContentType: text("c"), SchemaVersion: r.IntN(3), Data: make([]byte, r.IntN(10)),
				Metadata: eventstore.Metadata{
					Tenant: text("n"), CorrelationID: text("r"), CausationID: text("u"), Actor: text("a"), Headers: map[string]string{"h": text("h")},
				},
			})
		}
		writes = append(writes, w)
	}
	return writes
}

// Without mapped messages, a group draws the same positions as its members would one after another.
func TestGroupStoresTheSameRowsAsDirectAppends(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, routes := range map[string][]eventstore.Route{"runs": tortureRoutes()[:2], "mapped behind a pooler": tortureRoutes()} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var now atomic.Int64
			cfg := pgstore.Config{Routes: routes, Clock: func() time.Time { return time.Unix(now.Load(), 0) }}
			pool, directPool, mapped := pgtest.New(t), pgtest.New(t), len(routes) > 2
			for _, p := range []*pgxpool.Pool{pool, directPool} {
				mustExec(t, p, `SELECT setval('daybook.log_position', 4085)`) // just before a block boundary
			}
			direct, via := openStore(t, directPool, cfg), pool
			if cfg.TransactionPooler = mapped; mapped {
				via = poolBehindPooler(t, pool, 2, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec })
			}
			g := openGated(t, via, cfg)
			r, versions := rand.New(rand.NewPCG(1, 2)), map[eventstore.StreamID]eventstore.Version{}
			for range 3 {
				var results []<-chan error
				accepted := 0
				for m := range 8 {
					now.Add(1)
					writes, key, outcome := randomMember(r, m, versions), newKey(), eventstore.Outcome{ContentType: "c", Result: []byte{byte(m)}}
					call := func(s *pgstore.Store) (any, []eventstore.Mark, error) {
						if m%2 == 0 {
							got, err := s.Append(t.Context(), writes...)
							return []any{got.Versions, got.RecordedAt}, got.Token.Marks(), err
						}
						got, err := s.AppendOnce(t.Context(), key, outcome, writes...)
						return []any{got.Streams, got.RecordedAt, got.At, got.Result}, got.Token.Marks(), err
					}
					want, wantMarks, wantErr := call(direct)
					if wantErr == nil {
						accepted++
						for _, w := range writes {
							versions[w.Stream] += eventstore.Version(len(w.Events))
						}
					}
					results = append(results, g.join(func() error {
						got, marks, err := call(g.Store)
						if !reflect.DeepEqual([]any{got, err}, []any{want, wantErr}) || !mapped && !reflect.DeepEqual(marks, wantMarks) {
							return fmt.Errorf("got %v %v %v, want %v %v %v", got, marks, err, want, wantMarks, wantErr)
						}
						return nil
					}))
				}
				g.release()
				g.want(nil, results...)
				g.wantGrouped(accepted)
			}
			ignored, outbox := []string{"floor_position", "request"}, "outbox"
			if mapped {
				ignored, outbox = append(ignored, "position", "first_position", "last_position"), "outbox WHERE data IS NOT NULL"
			}
			for _, table := range []string{"events", "streams WHERE version > 0", "outcomes", outbox} {
				sql := `SELECT ARRAY(SELECT (to_jsonb(x) - $1::text[])::text FROM (SELECT * FROM daybook.` + table + `) x ORDER BY 1)`
				if got, want := queryValue[[]string](t, pool, sql, ignored), queryValue[[]string](t, directPool, sql, ignored); len(got) == 0 || !slices.Equal(got, want) {
					t.Errorf("%s:\ngot  %v\nwant %v", table, got, want)
				}
			}
			if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.events e JOIN daybook.streams s USING (stream_id) WHERE e.position <= s.floor_position`); n > 0 {
				t.Errorf("%d events are at or below their stream's floor_position", n)
			}
			eventstoretest.Check(t, g.Store)
		})
	}
}

func TestGroupTokensCoverMappedMessages(t *testing.T) {
	t.Parallel()
	pool := pgtest.New(t)
	g := openGated(t, pool, pgstore.Config{Routes: tortureRoutes()})
	writes := []eventstore.Write{firstWrite("12345"), firstWrite("12345"), firstWrite("12345")}
	mustAppend(t, g, writes[1])
	var got [3]eventstore.Outcome
	a, conflict, b := g.joinOnce(newKey(), &got[0], writes[0]), g.joinAppend(t.Context(), writes[1]), g.joinOnce(newKey(), &got[2], writes[2])
	g.release()
	g.want(nil, a, b)
	g.want(eventstore.ErrConflict, conflict)
	g.wantGrouped(2)
	for _, i := range []int{0, 2} {
		want := queryValue[int64](t, pool, `SELECT first_position FROM daybook.outbox WHERE topic = 'public' AND key = $1`, writes[i].Stream.String())
		if marks := got[i].Token.Marks(); marks[0].Position.Ordinal() != want {
			t.Errorf("member %d: marks %v, want position %d", i, marks, want)
		}
	}
}

func TestGroupsBeyondCapacityAndTablePartitions(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMigrate(postgres.MigrateConfig{RangeSize: 300}))
	g := openGated(t, pool, pgstore.Config{MaxConns: 2})
	var results []<-chan error
	for range 9 {
		results = append(results, g.joinAppend(t.Context(), eventstore.To(newStream("s"), eventstore.AnyVersion, manyEvents(128)...)))
	}
	g.release()
	g.want(nil, results...)
	if n := queryValue[int](t, pool, `SELECT count(*) FROM daybook.events`); n != 9*128 {
		t.Errorf("%d events, want %d", n, 9*128)
	}
}

func TestIneligibleAppendsSkipGroupCommit(t *testing.T) {
	t.Parallel()
	store, pool := freshStore(t, pgstore.Config{})
	store.WatchGroups(func() { t.Error("an append joined a group") }, func(int) {})
	mustAppend(t, store, firstWrite("alone"))
	store.GroupAlways()
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.AnyVersion, eventWithID("may be a retry")))
	mustAppend(t, store, eventstore.To(newStream("s"), eventstore.NoStream, manyEvents(129)...))
	mustAppend(t, store, firstWrite(strings.Repeat("x", 512<<10+1)))

	prepared := pool.Config()
	prepared.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	for name, s := range map[string]*pgstore.Store{
		"DisableGroupCommit": openStore(t, pool, pgstore.Config{DisableGroupCommit: true}),
		"PrepareConn":        openStore(t, livetest.Connect(t, prepared), pgstore.Config{}),
	} {
		if s.HasGroupCommit() {
			t.Errorf("group commit is on with %s", name)
		}
	}
}

func TestAppendsAreNotPlannedOnEveryCall(t *testing.T) {
	t.Parallel()
	store, _ := freshStore(t, pgstore.Config{MaxConns: 1, Routes: []eventstore.Route{{Topic: "all"}}})
	for i := range 20 {
		if i == 10 {
			store.GroupAlways()
		}
		w := firstWrite("1")
		mustAppend(t, store, w)
		mustAppendOnce(t, store, newKey(), eventstore.Outcome{}, eventstore.To(w.Stream, eventstore.Exactly(1), manyEvents(3)...))
		mustAppendOnce(t, store, newKey(), eventstore.Outcome{}, firstWrite("a"), firstWrite("b"))
	}
	// PostgreSQL makes five custom plans before it considers a generic one.
	if got := queryValue[[]string](t, store.Pool(), `SELECT ARRAY(SELECT statement FROM pg_prepared_statements WHERE custom_plans > 5)`); len(got) > 0 {
		t.Errorf("planned on every call: %s", got)
	}
}

func TestConformanceWithGroupCommit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var grouped atomic.Int64
	t.Cleanup(func() {
		if grouped.Load() == 0 {
			t.Error("no append was committed by a group")
		}
	})
	eventstoretest.Run(t, func(t testing.TB) ability.Store {
		store := openStore(t, rolePool(t, pgtest.New(t), "daybook"), pgstore.Config{})
		store.GroupAlways()
		store.WatchGroups(func() {}, func(n int) { grouped.Add(int64(n)) })
		return store
	}, logOf)
}
