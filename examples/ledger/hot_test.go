package main

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/examples/shared/exampletest"
)

// Two servers pay from one account until it is empty, and one of them is killed just after a commit. Its clients retry
// on the other. Each euro is spent once.
func TestHotAccountIsSpentExactly(t *testing.T) {
	exampletest.Long(t)
	t.Parallel()
	const funds, clients, payments = 40, 8, 7 // payments per client
	s, pool := newShell(t)
	s.env = []string{longQueueWaitEnv + "=1"}
	_, survivor := s.serve(t)
	victim, doomed := shell{url: s.url, env: append(s.env, crashEnv(atStored, 8))}.serve(t)
	post := func(c client, key, to, from, amount string) reply {
		return c.postWithKey(t, key, entryJSON(key, to, from, amount))
	}
	for _, r := range []reply{
		post(survivor, "funds", "assets:cash", "equity", fmt.Sprint(funds)),
		survivor.do(t, http.MethodPut, "/accounts/assets:cash", `{"neverBelowZero": true}`,
			"Content-Type", "application/json", "If-Match", `"v2"`, "Idempotency-Key", "terms"),
	} {
		if r.status/100 != 2 {
			t.Fatalf("got %d %s, want a funded account", r.status, r.text)
		}
	}

	var paid atomic.Int64
	var all sync.WaitGroup
	for i := range clients {
		all.Go(func() {
			for n := range payments {
				key := fmt.Sprint(i, "-", n)
				payee := fmt.Sprint("expenses:", i)
				r := post([]client{survivor, doomed}[i%2], key, payee, "assets:cash", "1")
				// The killed server's connections hold its keys until PostgreSQL notices that they are closed.
				for try := 0; try < 10_000 && (r.status == 0 || r.status == http.StatusConflict || r.status == http.StatusServiceUnavailable); try++ {
					r = post(survivor, key, payee, "assets:cash", "1")
				}
				if r.status == http.StatusCreated {
					paid.Add(1)
				} else if r.status != http.StatusUnprocessableEntity {
					t.Errorf("payment %s: got %d %s, want 201 or 422", key, r.status, r.text)
				}
			}
		})
	}
	all.Wait()
	if !victim.wasKilled(t) {
		t.Error("the server was not killed")
	}
	if entries := countEntries(t, pool); paid.Load() != funds || entries != 1+funds {
		t.Errorf("got %d acknowledged payments and %d entries, want %d and %d", paid.Load(), entries, funds, 1+funds)
	}

	// No hook, inline view or wrapper of the example may keep entries from sharing a transaction.
	round := 0
	exampletest.Eventually(t, "two entries on one account share a transaction", func() bool {
		round++
		for i := range clients {
			all.Go(func() {
				post(survivor, fmt.Sprint("sale-", round, "-", i), "assets:bank", fmt.Sprint("income:", i), "1")
			})
		}
		all.Wait()
		return exampletest.QueryValue[bool](t, pool, `
SELECT count(DISTINCT xmin::text) < count(*) FROM daybook.events WHERE stream_id = 'account-assets:bank' AND type = 'account.posted'`)
	})
}
