package main

import (
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// totals are exact sums by account and commodity. The accounts of the transfers count as one.
type totals map[string]*big.Rat

func (s totals) add(t *testing.T, account, commodity, amount string) {
	t.Helper()
	if strings.HasPrefix(account, "transfers:") {
		account = "transfers"
	}
	place := account + " " + commodity
	n, ok := new(big.Rat).SetString(amount)
	if !ok {
		t.Errorf("%s has the amount %q", place, amount)
		return
	}
	if s[place] != nil {
		n.Add(n, s[place])
	}
	s[place] = n
	if n.Sign() == 0 {
		delete(s, place)
	}
}

// queryTotals reads the view as the command does, but without its start and its wait.
func queryTotals(t *testing.T, db projection.Querier) string {
	lines, err := reports.Now(t.Context(), db)
	if err != nil {
		t.Error(err)
	}
	got := totals{}
	for _, line := range lines {
		got.add(t, line.Account, line.Commodity, line.Balance.String())
	}
	return fmt.Sprint(got)
}

// Each reading must be the result of the journal's first entries, and its transfers must add up to zero.
func TestBalancesShowWholeEntries(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	const callers, maxTransfers = 2, 25 // of each caller, during one reading
	path := longJournal(t)
	sums := totals{}
	whole := map[string]bool{fmt.Sprint(sums): true}
	for _, e := range readEntries(t, path) {
		for _, p := range e.Postings {
			sums.add(t, p.Account, p.Commodity, p.Amount.String())
		}
		whole[fmt.Sprint(sums)] = true
	}

	s, pool := newShell(t)
	s.work(t)
	_, server := shell{url: s.url, env: []string{longQueueWaitEnv + "=1"}}.serve(t)
	importer, _, stderr := s.command(t.Context(), "import", "--batch", "3", "/dev/stdin")
	journal, err := importer.StdinPipe()
	if err == nil {
		err = importer.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	read := func() string {
		rows, err := csv.NewReader(strings.NewReader(s.mustRun(t, "balances", "-o", "csv"))).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		got := totals{}
		for _, row := range rows[1:] {
			got.add(t, row[0], row[1], row[2])
		}
		return fmt.Sprint(got)
	}

	readings := max(exampletest.N(500), 10)
	lines := slices.Collect(strings.Lines(readFile(t, path)))
	projections := admin.New(pool, "")
	rebuilds := 0
	for i := range readings {
		if builds, err := projections.Show(t.Context(), "balances"); err != nil {
			t.Fatal(err)
		} else if i%10 == 1 && len(builds) == 1 && projections.Rebuild(t.Context(), "balances") == nil {
			rebuilds++
		}
		reading, stop := context.WithCancel(t.Context())
		var transfers sync.WaitGroup
		for caller := range callers {
			transfers.Go(func() {
				for n := 0; n < maxTransfers && reading.Err() == nil; n++ {
					key := fmt.Sprint(i, "-", caller, "-", n)
					body := entryJSON(key, fmt.Sprint("transfers:to:", caller), fmt.Sprint("transfers:from:", (caller+n)%20), fmt.Sprint(1+n))
					if r := server.postWithKey(t, key, body); r.status != http.StatusCreated {
						t.Errorf("transfer %s: got %d %s", key, r.status, r.text)
					}
					if got := queryTotals(t, pool); !whole[got] {
						t.Errorf("after transfer %s, the view shows a part of an entry: %s", key, got)
					}
				}
			})
		}
		if _, err := io.WriteString(journal, strings.Join(lines[i*len(lines)/readings:(i+1)*len(lines)/readings], "")); err != nil {
			t.Error(err)
		}
		if got := read(); !whole[got] {
			t.Errorf("reading %d shows a part of an entry: %s", i, got)
		}
		stop()
		transfers.Wait()
	}
	if err := journal.Close(); err != nil {
		t.Fatal(err)
	}
	if err := importer.Wait(); err != nil {
		t.Fatalf("import: %v\n%s", err, stderr)
	}
	if got := read(); got != fmt.Sprint(sums) || rebuilds == 0 {
		t.Errorf("after %d rebuilds: got %s, want %s", rebuilds, got, sums)
	}
	t.Logf("%d readings, %d entries, %d rebuilds", readings, countEntries(t, pool), rebuilds)
}
