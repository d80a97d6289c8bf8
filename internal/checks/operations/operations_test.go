package operations

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var (
	update = flag.Bool("update", false, "write the facts of TestTwin to "+twinFile)
	seed   = flag.Uint64("operations.seed", 0, "run only the chain of operations with this seed")
)

// features are filled, finished and continued in this order.
var features = []feature{
	streams, erasures, cleanup, people, idempotency, tags, views, search, pastStates, snapshots, windows, schedules, messaging,
	deadLetters, heldTimers, failedCommands, sagas, splitOrders, refusedSteps, retriedWrites, droppedEvents, queuedCommands, audits,
	historyFiles, mirrors, commits,
}

var operations = []operation{rebuild, newVersion, forget, deleteStream, deleteTenant, exportAndImport, dumpAndRestore, adopt, move, edit, backfill}

// The twin skips every operation. Each of its tenants, and a store without tenants, must show the recorded facts.
func TestTwin(t *testing.T) {
	testscale.Long(t)
	if !*update {
		t.Parallel()
	}
	w := newWorld(t, withTenants)
	w.fill()
	w.wantEveryTableFilled()
	w.continueWork()
	if *update {
		writeTwin(t, w.tenants[0].facts)
	}
	w.compare()
}

func TestTwinWithoutTenants(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	runChain(t, withoutTenants)
}

func TestOperation(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, op := range operations {
		t.Run(op.name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, cmp.Or(op.needs, withTenants))
			w.fill()
			checkWrites := w.watchWrites(w.tenants[0].shop().pool, op)
			w.apply(op)
			w.continueWork()
			w.compareExactly()
			checkWrites()
		})
	}
}

func TestChainOfOperations(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seeds := []uint64{*seed}
	if *seed == 0 {
		seeds = []uint64{10553} // CI runs only this chain, so that its result depends on the change alone
		for range testscale.N(10) - 1 {
			seeds = append(seeds, 1+rand.Uint64N(1e9))
		}
	}
	for _, seed := range seeds {
		start, chain := drawChain(seed)
		var names []string
		for _, op := range chain {
			names = append(names, op.name)
		}
		t.Run(strings.Join(names, ", "), func(t *testing.T) {
			t.Parallel()
			t.Logf("replay with -operations.seed=%d", seed)
			runChain(t, start, chain...)
		})
	}
}

// drawChain returns a kind of store, and four different operations that can follow each other on it.
func drawChain(seed uint64) (start storeKind, chain []operation) {
	random := rand.New(rand.NewPCG(seed, 0))
	start = []storeKind{withTenants, withTenants, withoutTenants}[random.IntN(3)]
	kind := start
	left := slices.Clone(operations)
	for len(chain) < 4 {
		i := random.IntN(len(left))
		op := left[i]
		// An adopted store has one tenant, which the rest of the chain needs.
		if op.needs != anyStore && op.needs != kind || op.name == deleteTenant.name && start == withoutTenants {
			continue
		}
		if op.name == adopt.name {
			kind = withTenants
		}
		chain = append(chain, op)
		left = slices.Delete(left, i, i+1)
	}
	return start, chain
}

func runChain(t *testing.T, kind storeKind, chain ...operation) {
	w := newWorld(t, kind)
	w.fill()
	for _, op := range chain {
		w.apply(op)
	}
	w.continueWork()
	w.compare()
}
