package main

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/account"
	"github.com/daybook-go/daybook/examples/ledger/entry"
	"github.com/daybook-go/daybook/examples/ledger/journal"
	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// audit checks the event log and the read models against the journal at path. Each entry must be stored exactly once,
// with all its postings, and no other entry may be stored.
func audit(t *testing.T, s shell, pool *pgxpool.Pool, path string) {
	t.Helper()
	want := make(map[string][]entry.Posting)
	var lines []reports.Line
	keys := journal.NewKeyer()
	for _, e := range readEntries(t, path) {
		key := keys.Key(e)
		for _, p := range e.Postings {
			want[key] = append(want[key], entry.Posting{Account: p.Account, Amount: p.Amount, Commodity: p.Commodity})
			lines = addPosting(t, lines, p)
		}
	}
	auditLog(t, pool, want)

	var expected strings.Builder
	slices.SortFunc(lines, reports.Compare)
	lines = slices.DeleteFunc(lines, func(l reports.Line) bool { return l.Balance.IsZero() })
	if err := writeCSV(&expected, lines); err != nil {
		t.Fatal(err)
	}
	wantBalances(t, s.mustRun(t, "balances", "-o", "csv"), expected.String(), true)
	wantBalances(t, s.mustRun(t, "balances", "-o", "csv", "--before", "9999-12-31"), expected.String(), true)
}

func addPosting(t *testing.T, lines []reports.Line, p journal.Posting) []reports.Line {
	t.Helper()
	i := slices.IndexFunc(lines, func(l reports.Line) bool { return l.Account == p.Account && l.Commodity == p.Commodity })
	if i < 0 {
		return append(lines, reports.Line{Account: p.Account, Commodity: p.Commodity, Balance: p.Amount})
	}
	sum, err := journal.Add(lines[i].Balance, p.Amount)
	if err != nil {
		t.Fatal(err)
	}
	lines[i].Balance = sum
	return lines
}

func auditLog(t *testing.T, pool *pgxpool.Pool, want map[string][]entry.Posting) {
	t.Helper()
	store := exampletest.Store(t, pool)
	catalog := eventstore.Join(account.Events, entry.Events)
	recorded, posted := make(map[string][]entry.Posting), make(map[string][]entry.Posting)
	opened := make(map[string]int)
	for event, err := range store.ReadAll(t.Context(), eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			t.Fatal(err)
		}
		payload, err := catalog.Decode(event)
		if err != nil {
			t.Fatal(err)
		}
		switch e := payload.(type) {
		case entry.Recorded:
			if recorded[event.Stream.ID] != nil {
				t.Errorf("entry %s is recorded twice", event.Stream.ID)
			}
			recorded[event.Stream.ID] = e.Postings
		case account.Posted:
			posted[e.Entry] = append(posted[e.Entry], entry.Posting{Account: event.Stream.ID, Amount: e.Amount, Commodity: e.Commodity})
		case account.Opened:
			if opened[event.Stream.ID]++; opened[event.Stream.ID] > 1 {
				t.Errorf("account %s is opened twice", event.Stream.ID)
			}
		default:
			t.Errorf("unexpected event %T in the log", e)
		}
	}
	same := func(a, b []entry.Posting) bool {
		// An append groups its events by stream, so compare the postings in sorted order.
		sorted := func(all []entry.Posting) []entry.Posting {
			return slices.SortedFunc(slices.Values(all), func(x, y entry.Posting) int {
				return strings.Compare(x.Account+x.Commodity+x.Amount.String(), y.Account+y.Commodity+y.Amount.String())
			})
		}
		return slices.EqualFunc(sorted(a), sorted(b), func(x, y entry.Posting) bool {
			return x.Account == y.Account && x.Commodity == y.Commodity && x.Amount.Cmp(y.Amount) == 0
		})
	}
	if len(recorded) != len(want) || len(posted) != len(want) {
		t.Errorf("got %d recorded and %d posted entries, want %d", len(recorded), len(posted), len(want))
	}
	for key, postings := range want {
		if !same(recorded[key], postings) || !same(posted[key], postings) {
			t.Errorf("entry %s is recorded as %v and posted as %v, want %v", key, recorded[key], posted[key], postings)
		}
	}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
