package admission_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// A tenant with a thousand queued requests delays another tenant by one turn, whenever the other tenant arrives.
func TestTenantsAreServedRoundRobin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGate(t, singleSlot(admission.Config{Queue: 2000, MaxWaitNormal: time.Hour}))
		running := startAdmit(t, g, normal("flood"), 0).wantAdmitted(t)
		var flood []*admitCall
		for range 1000 {
			flood = append(flood, startAdmit(t, g, normal("flood"), 0))
		}
		served := func() (n int) {
			for _, q := range flood {
				if q.returned.Load() {
					n++
				}
			}
			return n
		}
		serveNext := func() {
			for i := range flood {
				if !flood[i].returned.Load() {
					running.Done(nil)
					running = flood[i].wantAdmitted(t) // in arrival order
					return
				}
			}
		}
		for _, before := range []int{0, 1, 17} {
			for range before {
				serveNext()
			}
			quiet, n := startAdmit(t, g, normal("quiet"), 0), served()
			for !quiet.returned.Load() {
				running.Done(nil)
				synctest.Wait()
				for _, q := range flood[n:] {
					if q.returned.Load() {
						running = q.wantAdmitted(t)
					}
				}
				if served() > n+1 {
					t.Fatalf("%d requests of the flooding tenant were served first, want at most 1", served()-n)
				}
			}
			running = quiet.wantAdmitted(t)
		}
		for range 1000 - served() {
			serveNext()
		}
		running.Done(nil)
		wantEmpty(t, g)
	})
}

// Nine tenants send less than their share, and one sends ten times the capacity. The nine are served in full, and the
// flooding tenant gets the remaining capacity.
func TestFloodingTenantDoesNotStarveOthers(t *testing.T) {
	testscale.Long(t)
	for _, seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			sim := newSimulation(newGate(t, singleSlot(admission.Config{})))
			r := rand.New(rand.NewPCG(seed, 0))
			quiet := func(tenant string) bool { return tenant != "0" }
			sim.poisson(r, 1054, 20*time.Second, func() admission.Request {
				if r.Float64() < 1000.0/1054 {
					return normal("0")
				}
				return normal(fmt.Sprint(1 + r.IntN(9))) // 6 requests a second each
			})
			results := sim.finish(t)
			isQuiet := func(a result) bool { return quiet(a.tenant) }
			inTime, p99 := fractionInTime(results, isQuiet), quantile(servedLatencies(results, isQuiet), 0.99)
			all := float64(len(servedLatencies(results, nil))) / 20
			t.Logf("seed %d: quiet tenants %.2f %% in time, p99 %v; %.1f served a second", seed, 100*inTime, p99, all)
			if inTime < 0.99 || p99 > 250*time.Millisecond || all < 99 {
				t.Errorf("seed %d: quiet tenants got %.2f %% in time and p99 %v, with %.1f served a second in total; want 99 %%, 250ms and 99", seed, 100*inTime, p99, all)
			}
		})
	}
}
