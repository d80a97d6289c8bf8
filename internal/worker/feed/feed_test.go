package feed

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
)

type fakeRow string

func (r fakeRow) Content() string { return string(r) }

type fakeHub = Hub[string, fakeRow]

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

func (s *fakeSource) Changes(ctx context.Context, keys []string, known []string) (map[string]fakeRow, Snapshot, error) {
	s.mu.Lock()
	s.reads, s.keysRead = s.reads+1, s.keysRead+len(keys)
	digest, snapshot, err, delay := s.digest, s.snapshot, s.err, s.delay
	s.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
		return nil, snapshot, ctx.Err()
	}
	changed := map[string]fakeRow{}
	for i, key := range keys {
		if known[i] != digest {
			changed[key] = fakeRow(digest)
		}
	}
	return changed, snapshot, err
}

func (s *fakeSource) Problems(context.Context, []string) (map[string]error, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checks++
	return nil, s.checkErr
}

func join(t *testing.T, h *fakeHub, s *fakeSource, key string) <-chan Result[fakeRow] {
	t.Helper()
	results, leave, err := h.Join("view", s, key, Snapshot{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(leave)
	return results
}

func wantDigest(t *testing.T, results <-chan Result[fakeRow], want string) {
	t.Helper()
	if got := <-results; got.Row.Content() != want || got.Err != nil {
		t.Fatalf("got %+v, want digest %q", got, want)
	}
}

func wantSilence(t *testing.T, results <-chan Result[fakeRow], d time.Duration) {
	t.Helper()
	select {
	case got := <-results:
		t.Fatalf("got %+v, want no result for %v", got, d)
	case <-time.After(d):
	}
}

func TestWatchersShareReadsAndIgnoreSlowOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, s := new(fakeHub), &fakeSource{digest: "0"}
		var slow <-chan Result[fakeRow]
		for i := range 1000 {
			slow = join(t, h, s, strconv.Itoa(i%100))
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
		h, s := new(fakeHub), &fakeSource{digest: "old", delay: 50 * time.Millisecond}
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
				h, s := new(fakeHub), &fakeSource{digest: "1", snapshot: Snapshot{Server: "a"}}
				results := join(t, h, s, "a")
				wantDigest(t, results, "1")
				s.update(func() { s.err, s.delay = c.err, c.delay })
				wantSilence(t, results, c.hidden)
				s.update(func() { s.err, s.delay = nil, 0 })
				wantSilence(t, results, time.Minute)

				s.update(func() { s.err, s.delay = c.err, c.delay })
				wantSilence(t, results, c.hidden)
				if got := <-results; !errors.Is(got.Err, c.want) || got.Row.Content() != "" {
					t.Fatalf("got %+v, want %v", got, c.want)
				}
				if got := <-join(t, h, s, "a"); !errors.Is(got.Err, c.want) || got.Row.Content() != "" {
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
		h, s := new(fakeHub), &fakeSource{digest: "1", snapshot: Snapshot{Server: "a"}}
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
		results := join(t, new(fakeHub), s, "a")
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
		h, s := new(fakeHub), &fakeSource{delay: time.Hour}
		var leaves []func()
		add := func(key int, want error) {
			_, leave, err := h.Join("view", s, strconv.Itoa(key), Snapshot{})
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
		s := &fakeSource{digest: "new", snapshot: Snapshot{Server: "a", Standby: true, Xmin: 20, Xmax: 20}}
		results := join(t, new(fakeHub), s, "key")
		wantDigest(t, results, "new")

		s.update(func() { s.digest, s.snapshot = "old", Snapshot{Server: "b", Standby: true, Xmin: 19, Xmax: 21} })
		wantSilence(t, results, grace)
		if got := <-results; !errors.Is(got.Err, eventstore.ErrUnavailable) || got.Row.Content() != "" {
			t.Fatalf("got %+v, want ErrUnavailable without a row", got)
		}
		wantSilence(t, results, 2*grace)
		s.update(func() { s.digest, s.snapshot.Xmin = "new", 20 })
		wantDigest(t, results, "new")

		s.update(func() { s.digest, s.snapshot = "after a failover", Snapshot{Server: "c", Xmin: 10, Xmax: 10} })
		wantDigest(t, results, "after a failover")
	})
}
