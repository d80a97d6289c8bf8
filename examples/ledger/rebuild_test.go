package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/examples/ledger/reports"
	"github.com/daybook-go/daybook/examples/shared/exampletest"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
)

// tally is the callers' own record of the transfers that the ledger has accepted. It is safe for concurrent use.
type tally struct {
	mu      sync.Mutex
	euros   map[string]int64 // by account
	entries map[string]int64 // the number of postings, by key
}

// transfer posts a random transfer between two of four accounts. It repeats the request while the server asks for that.
func (y *tally) transfer(t *testing.T, server client, key string, random *rand.Rand) {
	t.Helper()
	const maxAttempts = 1000
	pair := random.Perm(4)
	to, from, euros := fmt.Sprint("transfers:", pair[0]), fmt.Sprint("transfers:", pair[1]), 1+random.Int64N(1000)
	body := entryJSON(key, to, from, fmt.Sprint(euros))
	r := server.postWithKey(t, key, body)
	for attempt := 1; r.header.Get("Retry-After") != "" && attempt < maxAttempts; attempt++ {
		r = server.postWithKey(t, key, body)
	}
	if r.status != http.StatusCreated {
		t.Errorf("transfer %s: got %d %s", key, r.status, r.text)
		return
	}
	y.mu.Lock()
	defer y.mu.Unlock()
	y.euros[to] += euros
	y.euros[from] -= euros
	y.entries[r.body.Key] = 2
}

// wantSums compares a view with the tally. part returns the name under which a row counts, and its amount.
func wantSums[K comparable, S any](t *testing.T, pool *pgxpool.Pool, view projection.View[K, S], want map[string]int64, part func(K, S) (string, int64)) {
	t.Helper()
	got := map[string]int64{}
	for row, err := range view.All(t.Context(), pool) {
		exampletest.Check(t, err)
		name, amount := part(row.Key, row.State)
		got[name] += amount
	}
	want = maps.Clone(want)
	isZero := func(_ string, sum int64) bool { return sum == 0 }
	maps.DeleteFunc(got, isZero)
	maps.DeleteFunc(want, isZero)
	if !maps.Equal(got, want) {
		t.Errorf("%s has %.1000s, want %.1000s", view.Name, fmt.Sprint(got), fmt.Sprint(want))
	}
}

func wholeEuros(amount decimal.Decimal) int64 {
	euros, _, _ := amount.Int64(0) // every amount of the test is whole and small
	return euros
}

// Two servers take transfers between the same four accounts, while two workers rebuild all views again and again.
func TestTwoProcessesTakeTransfersWhileAllViewsAreRebuilt(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	const callers, maxTransfers, maxRebuilds = 4, 20_000, 200 // callers of each server, and transfers of each caller
	s, pool := newShell(t)
	s.work(t)
	s.work(t)
	var servers [2]client
	for i := range servers {
		_, servers[i] = shell{url: s.url, env: []string{longQueueWaitEnv + "=1"}}.serve(t)
	}
	y := &tally{euros: map[string]int64{}, entries: map[string]int64{}}
	random := rand.New(rand.NewPCG(0, 0))
	for n := range max(exampletest.N(2000), 200) {
		y.transfer(t, servers[n%2], fmt.Sprint("earlier-", n), random)
	}
	s.mustRun(t, "balances")             // it waits for all views
	for _, view := range reports.All() { // only a rebuild can restore these rows
		ref := view.ConsumerRef()
		exampletest.Exec(t, pool, fmt.Sprintf("DELETE FROM readmodels.%s_v%d", ref.Name, ref.Version))
	}

	sending, stop := context.WithCancel(t.Context())
	var transfers sync.WaitGroup
	defer transfers.Wait()
	defer stop()
	var rebuilding atomic.Bool
	var duringRebuilds [len(servers)]atomic.Int64
	for caller := range callers * len(servers) {
		transfers.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(caller)))
			server := caller % len(servers)
			for n := 0; n < maxTransfers && sending.Err() == nil && !t.Failed(); n++ {
				y.transfer(t, servers[server], fmt.Sprint(caller, "-", n), random)
				if rebuilding.Load() {
					duringRebuilds[server].Add(1)
				}
				if sum := queryTotals(t, pool); sum != fmt.Sprint(totals{}) {
					t.Errorf("the balances add up to %s", sum)
				}
			}
		})
	}

	projections := admin.New(pool, "")
	enough := int64(max(exampletest.N(2000), 100))
	rebuilds := 0
	for ; min(duringRebuilds[0].Load(), duringRebuilds[1].Load()) < enough; rebuilds++ {
		if t.Failed() || rebuilds == maxRebuilds {
			t.Fatalf("during %d rebuilds, the servers took %d and %d transfers", rebuilds, duringRebuilds[0].Load(), duringRebuilds[1].Load())
		}
		for _, view := range reports.All() {
			exampletest.Check(t, projections.Rebuild(t.Context(), view.ConsumerRef().Name))
		}
		rebuilding.Store(true)
		for _, view := range reports.All() {
			exampletest.Check(t, projections.Wait(t.Context(), view.ConsumerRef().Name, nil))
		}
		rebuilding.Store(false)
	}
	stop()
	transfers.Wait()
	s.mustRun(t, "balances")

	wantSums(t, pool, reports.Balances, y.euros, func(k reports.Place, s reports.Sum) (string, int64) { return k.Account, wholeEuros(s.Amount) })
	wantSums(t, pool, reports.Movements, y.euros, func(k reports.Day, s reports.Sum) (string, int64) { return k.Account, wholeEuros(s.Amount) })
	wantSums(t, pool, reports.Postings, y.euros, func(k reports.PostingKey, p reports.Posting) (string, int64) { return k.Account, wholeEuros(p.Amount) })
	wantSums(t, pool, reports.Postings, y.entries, func(_ reports.PostingKey, p reports.Posting) (string, int64) { return p.Entry, 1 })
	wantSums(t, pool, reports.Entries, y.entries, func(key string, s reports.Summary) (string, int64) { return key, int64(s.Postings) })
	t.Logf("%d transfers, of which %d and %d during %d rebuilds", len(y.entries), duringRebuilds[0].Load(), duringRebuilds[1].Load(), rebuilds)
}
