package boundaries

import (
	"errors"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// long is a number of events at which a boundary is cached.
const long = 40

// guestList is a boundary whose state has the guests of a room in log order. It counts the events that it folds.
type guestList struct {
	*aggregate.Boundary[[]string]
	folded atomic.Int64
}

func newGuestList() *guestList {
	l := &guestList{}
	l.Boundary = aggregate.NewBoundary("room", func(list []string, e Booked) []string {
		l.folded.Add(1)
		return append(list, e.Guest)
	}, events, booked)
	return l
}

// read returns the state of a room, and the number of events that were folded for it.
func (l *guestList) read(t *testing.T, s aggregate.Store, room string) (list []string, folded int64) {
	t.Helper()
	before := l.folded.Load()
	return readBoundary(t, s, l.Boundary, room), l.folded.Load() - before
}

// warm reads a room until the state is cached.
func (l *guestList) warm(t *testing.T, s aggregate.Store, room string) {
	t.Helper()
	l.read(t, s, room)
	l.read(t, s, room)
	if list, folded := l.read(t, s, room); folded != 0 {
		t.Fatalf("the third read folded %d of %d events, want none", folded, len(list))
	}
}

// wantCurrent compares the state with that of a boundary that has cached nothing. It returns the number of events that
// were not folded.
func (l *guestList) wantCurrent(t *testing.T, s aggregate.Store, room string) (skipped int64) {
	t.Helper()
	got, folded := l.read(t, s, room)
	if want, _ := newGuestList().read(t, s, room); !slices.Equal(got, want) {
		t.Fatalf("room %s has the guests\n%v, but a full read finds\n%v", room, got, want)
	}
	return int64(len(got)) - folded
}

func readBoundary[S any](t *testing.T, s aggregate.Store, b *aggregate.Boundary[S], room string) (state S) {
	t.Helper()
	ctx, s := joining(t.Context(), s)
	_, err := aggregate.Transact(ctx, s, func(w *aggregate.Work) (err error) {
		state, err = b.Read(w, room)
		return err
	})
	livetest.Check(t, err)
	return state
}

// fill appends n bookings to the stream thing-id. Their guests are named after it.
func fill(t *testing.T, s eventstore.Appender, id, room string, n int) {
	t.Helper()
	var bookings []any
	for i := range n {
		bookings = append(bookings, Booked{Room: room, Guest: id + "." + strconv.Itoa(i)})
	}
	livetest.Check(t, put(t, s, id, bookings...))
}

// untag removes the tags of a stream, as erasures and deletions of every release do.
func untag(t *testing.T, pool *pgxpool.Pool, id string) {
	livetest.Exec(t, pool, `DELETE FROM daybook.event_tags WHERE stream_id = $1`, "thing-"+id)
}

func TestCachedBoundaryFoldsOnlyNewEvents(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	_, other := newPostgres(t, pgtest.WithPoolConfig(func(c *pgxpool.Config) {
		c.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol // as behind some poolers
	}))
	l := newGuestList()
	fill(t, s, "first", "a", 300)
	fill(t, other, "other", "a", 300) // the same value at the same positions
	l.warm(t, s, "a")
	l.warm(t, other, "a")

	process := livetest.Store(t, pool, pgstore.Config{})
	for i := range 20 {
		fill(t, process, strconv.Itoa(i), "a", 5)
		list, folded := l.read(t, s, "a")
		if len(list) != 305+5*i || folded > long {
			t.Fatalf("got %d guests by folding %d events, want %d by folding at most %d", len(list), folded, 305+5*i, long)
		}
		clear(list) // a decision may modify its state
	}
	if l.wantCurrent(t, s, "a") < 300 || l.wantCurrent(t, other, "a") < 300 {
		t.Error("the stores evict each other's states")
	}
	for range 4 {
		_, err := book(t.Context(), other, "a", "ann", nil, once)
		livetest.Check(t, err)
	}
}

func TestCachedBoundarySeesAnEarlierPositionThatCommitsLater(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	l := newGuestList()
	fill(t, s, "before", "a", long)
	slow := begin(t, pool)
	undone := begin(t, pool)
	fill(t, livetest.InTx(s, slow), "slow", "a", 1)
	fill(t, livetest.InTx(s, undone), "undone", "a", long)
	fill(t, s, "after", "a", long)
	for range 3 {
		l.wantCurrent(t, livetest.InTx(s, undone), "a")
		l.wantCurrent(t, s, "a")
	}
	if skipped := l.wantCurrent(t, s, "a"); skipped != long {
		t.Errorf("the cached state has %d events, want the %d before the open transactions", skipped, long)
	}
	livetest.Check(t, errors.Join(slow.Commit(t.Context()), undone.Rollback(t.Context())))
	l.wantCurrent(t, s, "a")
	l.warm(t, s, "a")
}

// Each change keeps the newest event, and the last two also keep the number of events and the sum of their positions.
func TestCachedBoundaryFollowsChangesOfItsHistory(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	const replaceFirst = `SET LOCAL session_replication_role = replica;
UPDATE daybook.events SET data = (SELECT data FROM daybook.events WHERE stream_id = 'thing-ROOM' AND version = 2) WHERE stream_id = 'thing-ROOM' AND version = 1;`
	for room, change := range map[string]string{
		"removal": `DELETE FROM daybook.event_tags WHERE stream_id = 'thing-ROOM' AND position % 7 = 0 AND position < (SELECT max(position) FROM daybook.events)`,
		"backfill": `INSERT INTO daybook.event_tags (position, key, kind, name, value, subject, stream_id, types)
SELECT e.position, t.key, 'tag', 'room', 'ROOM', '', e.stream_id, t.types FROM daybook.events e, daybook.event_tags t
 WHERE e.stream_id = 'thing-untagged-ROOM' AND t.name = 'room' AND t.value = 'ROOM' LIMIT 1;
UPDATE daybook.tagged_types SET tagged_through = tagged_through WHERE name = 'room' AND type = 'booked'`,
		"epoch":  replaceFirst + `UPDATE daybook.store SET epoch = gen_random_uuid()`,
		"reused": replaceFirst + `UPDATE daybook.events SET id = gen_random_uuid() WHERE stream_id = 'thing-ROOM'`,
	} {
		l := newGuestList()
		fill(t, s, "untagged-"+room, "elsewhere", 1)
		fill(t, s, room, room, long)
		l.warm(t, s, room)
		before, _ := l.read(t, s, room)
		livetest.Exec(t, pool, strings.ReplaceAll(change, "ROOM", room))
		l.wantCurrent(t, s, room)
		if after, folded := l.read(t, s, room); slices.Equal(after, before) || folded != 0 {
			t.Errorf("%s: the next read folded %d events, and found %v, want a changed state from the cache", room, folded, after)
		}
	}
}

// A crash can lose an event with a low position that committed late, while the newest cached event survives.
func TestCachedBoundaryEndsWithItsServer(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	server, pool := livetest.Server(t)
	markReady(t, pool, events)
	s := livetest.Store(t, pool, pgstore.Config{})
	l := newGuestList()
	fill(t, s, "first", "a", long)
	l.warm(t, s, "a")
	livetest.Check(t, server.Kill())
	livetest.Check(t, server.Restart(t.Context()))
	pool.Reset()
	livetest.Eventually(t, "the store reads again", func() bool {
		_, err := aggregate.NewRepository(s, things).Load(t.Context(), "first")
		return err == nil
	})
	livetest.Eventually(t, "the boundary reads again", func() bool {
		l.folded.Store(0)
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			_, err := l.Read(w, "a")
			return err
		})
		return err == nil
	})
	if folded := l.folded.Load(); folded != long {
		t.Errorf("the first read after the crash folded %d events, want all %d", folded, long)
	}
}

func TestAppendChecksACachedBoundary(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	for i, c := range []struct {
		name      string
		meanwhile func(room string)
		want      error
	}{
		{"nothing", func(string) {}, nil},
		{"a new event", func(room string) { fill(t, s, "new"+room, room, 1) }, eventstore.ErrConflict},
		{"the removal of a cached event", func(room string) { untag(t, pool, "old"+room) }, eventstore.ErrConflict},
		{"a removal in another room", func(string) { untag(t, pool, "old0") }, nil},
		{"a tag that is relaxed", func(string) {
			livetest.Exec(t, pool, `UPDATE daybook.tagged_types SET enforced_after = NULL`)
		}, eventstore.ErrTagsNotReady},
	} {
		room := strconv.Itoa(i)
		l := newGuestList()
		fill(t, s, "old"+room, room, 1)
		fill(t, s, room, room, long)
		l.warm(t, s, room)
		fill(t, s, room, room, 1)
		_, err := aggregate.Transact(t.Context(), s, func(w *aggregate.Work) error {
			if _, err := l.Read(w, room); err != nil {
				return err
			}
			c.meanwhile(room)
			return aggregate.NewRepository(s, things).In(w, "decided"+room).Create(decided(Booked{Room: room, Guest: "ann"}))
		}, once)
		if !errors.Is(err, c.want) {
			t.Errorf("after %s: got %v, want %v", c.name, err, c.want)
		}
	}
}

func TestBoundaryWorksWithoutItsCache(t *testing.T) {
	t.Parallel()
	pool, s := newPostgres(t)
	fill(t, s, "first", "a", long)

	type hidden struct{ guests map[string]bool } // no codec can encode the type
	type shared struct{ A, B map[string]bool }   // a copy would have two maps
	ofHidden := aggregate.NewBoundary("room", func(h hidden, e Booked) hidden {
		if h.guests == nil {
			h.guests = map[string]bool{}
		}
		h.guests[e.Guest] = true
		return h
	}, events, booked)
	ofShared := aggregate.NewBoundary("room", func(s shared, e Booked) shared {
		if s.A == nil {
			s.A = map[string]bool{}
			s.B = s.A
		}
		s.A[e.Guest] = true
		return s
	}, events, booked)

	restricted := livetest.RuntimeRole(t, pool, "daybook")
	role := livetest.QueryValue[string](t, restricted, `SELECT quote_ident(current_user)`)
	granted := livetest.Store(t, restricted, pgstore.Config{})
	l := newGuestList()
	l.warm(t, granted, "a")
	livetest.Exec(t, pool, `REVOKE ALL ON daybook.tag_removals FROM `+role)

	for i := range 4 {
		fill(t, s, strconv.Itoa(i), "a", 1)
		h := readBoundary(t, s, ofHidden, "a")
		both := readBoundary(t, s, ofShared, "a")
		list, _ := l.read(t, granted, "a")
		if want := long + i + 1; len(h.guests) != want || len(both.B) != want || len(list) != want {
			t.Fatalf("got %d, %d and %d guests, want %d", len(h.guests), len(both.B), len(list), want)
		}
		clear(h.guests)
		clear(both.A)
	}
}

// It is not parallel, because it measures the heap.
func TestBoundaryNeedsBoundedMemory(t *testing.T) {
	testscale.Long(t)
	_, s := newPostgres(t)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}

	const size = 64 << 10
	for range 4 { // 32 MiB of events
		w := write(t, "", slices.Repeat([]any{Noted{"a", strings.Repeat("x", size)}}, 128)...)
		_, err := s.Append(t.Context(), w)
		livetest.Check(t, err)
	}
	var peak int64
	before := heap()
	notes := aggregate.NewBoundary("room", func(n int, _ Noted) int {
		if n%100 == 99 {
			peak = max(peak, heap()-before)
		}
		return n + 1
	}, events, noted)
	if n := readBoundary(t, s, notes, "a"); n != 512 || peak > 8<<20 {
		t.Errorf("a first read folded %d events in %d bytes, want 512 in at most 8 MiB", n, peak)
	}

	const values = 48 // each with a state of 1 MiB
	folded := 0
	large := aggregate.NewBoundary("room", func(state []byte, _ Booked) []byte {
		folded++
		if state == nil {
			return make([]byte, 1<<20)
		}
		return state
	}, events, booked)
	for i := range values {
		fill(t, s, strconv.Itoa(i), strconv.Itoa(i), long)
	}
	before = heap()
	for i := range 2 * values {
		readBoundary(t, s, large, strconv.Itoa(i/2))
	}
	if grown := heap() - before; grown > 20<<20 {
		t.Errorf("the cache holds %d bytes, want about 16 MiB", grown)
	}
	folded = 0
	readBoundary(t, s, large, strconv.Itoa(values-1))
	readBoundary(t, s, large, "0")
	if folded != long {
		t.Errorf("the newest and the oldest value folded %d events, want the oldest one's %d", folded, long)
	}
}
