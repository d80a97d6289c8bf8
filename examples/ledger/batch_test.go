package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// oneByOne makes an import commit after each entry, for tests that interrupt it.
const oneByOne = "--batch=1"

// batchBook is a ledger in memory whose cash account must not go below zero.
type batchBook struct {
	*book.Book
	appends int   // attempted
	failure error // returned after a batch is stored
}

func newBatchBook(t *testing.T) *batchBook {
	t.Helper()
	store := memory.New(memory.Config{})
	s := &batchBook{Book: book.New(store, store.Snapshots(), nil, book.Cached(1<<20))}
	if _, err := s.Open(t.Context(), "cash", account.Open{NeverBelowZero: true}); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *batchBook) Post(ctx context.Context, key string, e journal.Entry, opts ...book.PostOption) (book.Posted, error) {
	s.appends++
	return s.Book.Post(ctx, key, e, opts...)
}

func (s *batchBook) PostAll(ctx context.Context, entries []book.Keyed, opts ...book.PostOption) (eventstore.Token, error) {
	s.appends++
	token, err := s.Book.PostAll(ctx, entries, opts...)
	return token, errors.Join(err, s.failure)
}

func (s *batchBook) importer(limit int) *importer {
	return &importer{progress: &lineProgress{stderr: io.Discard}, batcher: batcher{
		book: s, lag: newLagMeter(time.Now), limit: limit, options: []book.PostOption{book.OpeningAccounts()},
	}}
}

// run imports a file and describes the result.
func (s *batchBook) run(t *testing.T, limit int, path string) string {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	i := s.importer(limit)
	failure := i.postFile(t.Context(), file, io.Discard)
	if failure != nil {
		failure = i.explainFailure(failure)
	}
	cash, err := s.Account(t.Context(), "cash")
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d new, %d known, cash %s: %v", i.posted, i.duplicates, cash.State.Holdings["EUR"].Balance, failure)
}

func deposit(index int, description string, amount int) string {
	return fmt.Sprintf("%[1]d,2025-01-01,%[2]s,cash,%[3]d,EUR\n%[1]d,2025-01-01,%[2]s,equity,%[4]d,EUR", index, description, amount, -amount)
}

// deposits returns n entries of 1 EUR each.
func deposits(n int) (entries []string) {
	for i := 1; i <= n; i++ {
		entries = append(entries, deposit(i, fmt.Sprint("Café ", i), 1))
	}
	return entries
}

func TestBatchStopsAtTheBadEntry(t *testing.T) {
	t.Parallel()
	for name, bad := range map[string]string{
		"overdrawn":  deposit(99, "Rent", -50),
		"unbalanced": "99,2025-01-01,Rent,cash,1,EUR\n99,2025-01-01,Rent,equity,-2,EUR",
		"bad date":   "99,2025-02-30,Rent,cash,1,EUR",
	} {
		for at := range 10 {
			entries := append(deposits(10), "100,never,A later error,cash,1,EUR")
			entries[at] = bad
			path := journalFile(t, entries...)
			got, want := newBatchBook(t).run(t, 4, path), newBatchBook(t).run(t, 1, path)
			if got != want || !strings.HasPrefix(got, fmt.Sprintf("%[1]d new, 0 known, cash %[1]d: ", at)) {
				t.Errorf("%s at %d: got\n%s\none by one:\n%s", name, at, got, want)
			}
		}
	}
}

func TestBatchAppends(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 1000)
	wide := func(index int) string { return strings.TrimSpace(strings.Repeat(deposit(index, long, 1)+"\n", 110)) }
	for name, c := range map[string]struct {
		before, entries []string
		want            string
		appends         int
	}{
		"new":               {nil, deposits(10), "10 new, 0 known, cash 10", 3},
		"extended":          {deposits(22), deposits(30), "8 new, 22 known, cash 30", 1 + 4 + 2},
		"one duplicate":     {deposits(2)[1:], deposits(8), "7 new, 1 known, cash 8", 1 + 4 + 1},
		"spends a deposit":  {nil, append(deposits(2), deposit(3, "Rent", -2)), "3 new, 0 known, cash 0", 1},
		"other accent form": {deposits(1), []string{deposit(1, "Tip", 1), deposit(2, "Cafe\u0301 1", 1)}, "1 new, 1 known, cash 2", 1 + 2},
		"byte limit":        {nil, []string{wide(1), wide(2)}, "2 new, 0 known, cash 220", 2},
	} {
		s := newBatchBook(t)
		s.run(t, 4, journalFile(t, c.before...))
		s.appends = 0
		if got := s.run(t, 4, journalFile(t, c.entries...)); got != c.want+": <nil>" || s.appends != c.appends {
			t.Errorf("%s: %s in %d appends, want %s in %d", name, got, s.appends, c.want, c.appends)
		}
	}
}

func TestUnconfirmedBatch(t *testing.T) {
	t.Parallel()
	s, path := newBatchBook(t), journalFile(t, deposits(6)...)
	s.failure = eventstore.ErrUnconfirmed
	if got := s.run(t, 4, path); !strings.Contains(got, "the next 4 entries may or may not have been stored") {
		t.Error(got)
	}
	s.failure = nil
	if got := s.run(t, 4, path); got != "2 new, 4 known, cash 6: <nil>" {
		t.Error(got)
	}
}

func TestPipesAreNotBatched(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	file, err := os.Open(journalFile(t))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if pipe, regular := defaultBatchSize(r), defaultBatchSize(file); pipe != 1 || regular != defaultBatch {
		t.Errorf("got batch size %d for a pipe and %d for a file, want 1 and defaultBatch", pipe, regular)
	}
}

func TestBatchMustBePositive(t *testing.T) {
	t.Parallel()
	if r := (shell{}).run(t, "import", "--batch=0", "nowhere.csv"); r.code != 1 || !strings.Contains(r.stderr, "use 1 or more") {
		t.Errorf("exit code %d: %s", r.code, r.stderr)
	}
}

func TestKillInABatch(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	path := longJournal(t)
	for point, nth := range map[string]int{atWritten: 2, atStored: 2, atCheckpointSent: 1, atBatchPartResult: 1} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			s, pool := newShell(t)
			armed := shell{url: s.url, env: []string{crashEnv(point, nth)}}
			if r := armed.run(t, "import", path); r.code != -1 {
				t.Fatalf("exit code %d, want a kill:\n%s", r.code, r.stderr)
			}
			s.mustRun(t, "import", path)
			audit(t, s, pool, path)
		})
	}
}
