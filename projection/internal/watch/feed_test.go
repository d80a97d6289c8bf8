package watch

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
)

// fakeSource is a view in which all rows have the same digest. synctest fails a test that leaves a feed running.
type fakeSource struct {
	mu              sync.Mutex
	digest          string
	snapshot        Snapshot
	err, checkErr   error
	delay           time.Duration
	reads, keysRead int
	checks          int
}

func (s *fakeSource) update(f func()) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

func (s *fakeSource) Changes(ctx context.Context, keys []Key, known []string) (map[Key]Row, Snapshot, error) {
	s.mu.Lock()
	s.reads, s.keysRead = s.reads+1, s.keysRead+len(keys)
	digest, snapshot, err, delay := s.digest, s.snapshot, s.err, s.delay
	s.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return nil, snapshot, ctx.Err()
	}
	changed := map[Key]Row{}
	for i, key := range keys {
		if known[i] != digest {
			changed[key] = Row{Digest: digest}
		}
	}
	return changed, snapshot, err
}

func (s *fakeSource) Problems(context.Context, []Key) (map[Key]error, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checks++
	return nil, s.checkErr
}

func join(t *testing.T, h *Hub, s Source, key Key) <-chan Result {
	t.Helper()
	results, leave, err := h.Join("view", s, key, Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(leave)
	return results
}

func wantDigest(t *testing.T, results <-chan Result, want string) {
	t.Helper()
	if got := <-results; got.Digest != want || got.Err != nil {
		t.Fatalf("got %+v, want digest %q", got, want)
	}
}

func wantSilence(t *testing.T, results <-chan Result, d time.Duration) {
	t.Helper()
	select {
	case got := <-results:
		t.Fatalf("got %+v, want no result for %v", got, d)
	case <-time.After(d):
	}
}

func TestWatchersShareReadsAndIgnoreSlowOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := new(Hub), &fakeSource{digest: "0"}
		var slow <-chan Result
		for i := range 1000 {
			slow = join(t, h, s, Key(strconv.Itoa(i%100)))
		}
		fast := join(t, h, s, "0")
		wantDigest(t, fast, "0")
		time.Sleep(time.Second) // advances the fake clock past the longest pause
		s.update(func() { s.reads, s.keysRead = 0, 0 })
		wantSilence(t, fast, time.Second)
		s.update(func() {
			if s.reads != 10 || s.keysRead != 1000 {
				t.Errorf("got %d reads of %d keys in an idle second, want 10 of 1000", s.reads, s.keysRead)
			}
		})
		began := time.Now()
		for i := range 10 {
			s.update(func() { s.digest = strconv.Itoa(i + 1) })
			wantDigest(t, fast, strconv.Itoa(i+1))
		}
		if took := time.Since(began); took < 9*1000*deliveryCost {
			t.Errorf("ten rounds of 1,000 deliveries took %v, want longer pauses", took)
		}
		synctest.Wait()
		wantDigest(t, slow, "10")
	})
}

func TestNewWatcherIgnoresAnEarlierRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := new(Hub), &fakeSource{digest: "old", delay: 50 * time.Millisecond}
		first := join(t, h, s, "a")
		s.update(func() { s.digest = "new" })
		second, began := join(t, h, s, "a"), time.Now()
		wantDigest(t, first, "old")
		wantDigest(t, second, "new")
		if took := time.Since(began); took > 2*s.delay+joinPause {
			t.Errorf("the first row took %v, want it before the next poll", took)
		}
	})
}

func TestFailuresAreReportedOnceIfTheyLast(t *testing.T) {
	for name, c := range map[string]struct {
		err, want error
		delay     time.Duration
		hidden    time.Duration
	}{
		"outage":     {err: &pgconn.PgError{Code: "57P01"}, want: eventstore.ErrUnavailable, hidden: grace - time.Second},
		"conflict":   {err: &pgconn.PgError{Code: "40001"}, want: eventstore.ErrUnavailable, hidden: grace - time.Second},
		"no answer":  {delay: time.Hour, want: eventstore.ErrUnavailable, hidden: grace / 2},
		"rebuilding": {err: fmt.Errorf("rebuilding: %w", eventstore.ErrBusy), want: eventstore.ErrBusy, hidden: switchGrace / 2},
		"retired":    {err: Lasting{eventstore.ErrBusy}, want: eventstore.ErrBusy, hidden: minPause},
		"other":      {err: errors.ErrUnsupported, want: errors.ErrUnsupported, hidden: minPause},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, s := new(Hub), &fakeSource{digest: "1", snapshot: Snapshot{server: "a"}}
				results := join(t, h, s, "a")
				wantDigest(t, results, "1")
				s.update(func() { s.err, s.delay = c.err, c.delay })
				wantSilence(t, results, c.hidden)
				s.update(func() { s.err, s.delay = nil, 0 })
				wantSilence(t, results, time.Minute)

				s.update(func() { s.err, s.delay = c.err, c.delay })
				wantSilence(t, results, c.hidden)
				if got := <-results; !errors.Is(got.Err, c.want) || got.Digest != "" {
					t.Fatalf("got %+v, want %v", got, c.want)
				}
				if got := <-join(t, h, s, "a"); !errors.Is(got.Err, c.want) || got.Digest != "" {
					t.Fatalf("a new watcher got %+v, want %v", got, c.want)
				}
				wantSilence(t, results, time.Minute)
				s.update(func() { s.err, s.delay = nil, 0 })
				wantDigest(t, results, "1")
			})
		})
	}
}

func TestRebuildIsHiddenOnlyFromWatchersWithoutARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := new(Hub), &fakeSource{digest: "1", snapshot: Snapshot{server: "a"}}
		old := join(t, h, s, "a")
		wantDigest(t, old, "1")
		s.update(func() { s.err = eventstore.ErrBusy })
		fresh, began := join(t, h, s, "a"), time.Now()
		if got := <-old; !errors.Is(got.Err, eventstore.ErrBusy) || time.Since(began) > switchGrace+2*maxPause {
			t.Errorf("got %+v after %v, want ErrBusy soon", got, time.Since(began))
		}
		wantSilence(t, fresh, grace-time.Since(began)-time.Second)
	})
}

func TestDeniedCheckIsRarelyRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSource{digest: "1", checkErr: &pgconn.PgError{Code: "42501"}}
		results := join(t, new(Hub), s, "a")
		wantDigest(t, results, "1")
		wantSilence(t, results, deniedCheck*3/2)
		s.update(func() {
			if s.checks != 2 {
				t.Errorf("got %d checks, want 2", s.checks)
			}
		})
	})
}

func TestWatchersAndKeysAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := new(Hub), &fakeSource{delay: time.Hour}
		var leaves []func()
		add := func(key int, want error) {
			_, leave, err := h.Join("view", s, Key(strconv.Itoa(key)), Snapshot{})
			if !errors.Is(err, want) {
				t.Fatalf("watcher %d of key %d: got %v, want %v", len(leaves)+1, key, err, want)
			} else if err == nil {
				leaves = append(leaves, leave)
			}
		}
		for key := range maxKeys {
			add(key, nil)
		}
		add(maxKeys, eventstore.ErrBusy)
		for range maxWatchers - maxKeys {
			add(1, nil)
		}
		add(1, eventstore.ErrBusy)
		leaves[0]()
		add(maxKeys, nil)
		for _, leave := range leaves[1:] {
			leave()
		}
		if len(h.feeds) != 0 {
			t.Errorf("got %d feeds after the last watcher, want none", len(h.feeds))
		}
	})
}

func TestStandbyThatIsBehindIsIgnoredAndThenReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeSource{digest: "new", snapshot: Snapshot{server: "a", standby: true, xmin: 20, xmax: 20}}
		results := join(t, new(Hub), s, "key")
		wantDigest(t, results, "new")

		s.update(func() { s.digest, s.snapshot = "old", Snapshot{server: "b", standby: true, xmin: 19, xmax: 21} })
		wantSilence(t, results, grace)
		if got := <-results; !errors.Is(got.Err, eventstore.ErrUnavailable) || got.Digest != "" {
			t.Fatalf("got %+v, want ErrUnavailable without a row", got)
		}
		wantSilence(t, results, 2*grace)
		s.update(func() { s.digest, s.snapshot.xmin = "new", 20 })
		wantDigest(t, results, "new")

		s.update(func() { s.digest, s.snapshot = "after a failover", Snapshot{server: "c", xmin: 10, xmax: 10} })
		wantDigest(t, results, "after a failover")
	})
}

func TestFollowYieldsOnlyChanges(t *testing.T) {
	stopped := errors.New("stopped")
	row := func(digest string, fallback int) Row { return Row{Digest: digest, Fallback: fallback} }
	all := []Result{
		{Row: row("a", 0)}, {Row: row("a+", 2)}, {Row: row("b", 2)}, {Row: row("b", 0)},
		{row("b", 0), stopped, "s"}, {row("b", 0), stopped, "s"}, {row("c", 0), stopped, "s"}, {Row: row("c", 0)},
		{Err: errors.New("failed"), Cause: "f"}, {Row: row("c", 0)}, {Row: row("z", 0)},
	}
	results := make(chan Result, len(all))
	for _, r := range all {
		results <- r
	}
	var got string
	decode := func(r Row) (string, error) { return strings.TrimSuffix(r.Digest, "+"), nil } // "+" is a field of version 2
	err := Follow(t.Context(), "", row("a", 0), results, decode, func(state string, err error) bool {
		if err != nil {
			state = err.Error()
		}
		got += " " + state
		return state != "z"
	})
	if want := " a b stopped c stopped c failed c z"; got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
