package delivery_test

import (
	"flag"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// The model simulates the outbox protocol in memory. model_log and model_store write and read rows, model_relay and
// model_broker publish them, and model_consumer applies them. model_run and model_openings inject failures. model_rules
// lists the protocol's rules, and model_faults checks the outcome. The model uses the real checkChain.

var modelSeed = flag.Uint64("model.seed", 0, "run the model with this seed only, and print the full trace on failure")

// modelSeeds returns the seeds of a test: runs of them at full scale, and few at the default scale. The flag model.seed
// selects a single seed. The seeds are the same in every test run.
func modelSeeds(runs, few int) []uint64 {
	if *modelSeed != 0 {
		return []uint64{*modelSeed}
	}
	n := testscale.N(runs)
	if testscale.Factor() < 1 {
		n = few
	}
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = uint64(i + 1)
	}
	return seeds
}

func runModel(seed uint64, rules modelRules, world modelWorld, tracing bool) *modelRun {
	r := newModelRun(seed, rules, world, tracing)
	r.run()
	return r
}

// replay repeats a run and logs its trace.
func replay(t *testing.T, seed uint64, rules modelRules, world modelWorld) {
	t.Helper()
	r := runModel(seed, rules, world, true)
	shown := r.trace
	if *modelSeed == 0 {
		shown = shown[max(0, len(shown)-40):]
	}
	t.Logf("seed %d: %v; the trace ends with\n\t%s\nfull trace: go test ./outbox -v -run '^%s$' -model.seed %d",
		seed, r.faults, strings.Join(shown, "\n\t"), t.Name(), seed)
}

// With all rules in force, no message is lost, duplicated or reordered.
func TestModel(t *testing.T) {
	t.Parallel()
	checkModel(t, usualWorld)
}

// The protocol also holds when the broker rejects messages temporarily or permanently.
func TestModelWithRejections(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	checkModel(t, refusedWorld)
	checkModel(t, batchedWorld)
}

func checkModel(t *testing.T, world modelWorld) {
	t.Helper()
	runs, messages, fills, redriven, wrong := 0, 0, 0, 0, 0
	for _, seed := range modelSeeds(10_000, 300) {
		r := runModel(seed, modelRules{}, world, false)
		runs, messages, fills, redriven = runs+1, messages+len(r.store.written), fills+r.fills, redriven+r.redriven
		if r.faults.none() {
			continue
		}
		t.Errorf("seed %d: %v", seed, r.faults)
		replay(t, seed, modelRules{}, world)
		if wrong++; wrong == 3 {
			break
		}
	}
	each := func(n int) float64 { return float64(n) / float64(runs) }
	t.Logf("%d runs, %.0f messages, %.1f fills and %.1f redriven each", runs, each(messages), each(fills), each(redriven))
}

// Removing a rule causes faults, unless the rule is only an optimization.
func TestModelRules(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for _, v := range modelVariants() {
		t.Run(v.name, func(t *testing.T) {
			few := 40
			if v.minFaultPercent > 0 { // enough runs to expect ten failures, within limits
				few = min(max(20, 1000/v.minFaultPercent), 100)
			}
			seeds := modelSeeds(1_000, few)
			enough := float64(v.minFaultPercent*len(seeds)) / 100
			var rules modelRules
			v.breakRule(&rules)
			var sum modelFaults
			wrong, fills := 0, 0
			runs := 0
			for _, seed := range seeds {
				if v.minFaultPercent > 0 && float64(wrong) >= enough && testscale.Factor() < 1 {
					break // the required share is reached, whatever the remaining seeds yield
				}
				r := runModel(seed, rules, v.world, false)
				runs, fills = runs+1, fills+r.fills
				if r.faults.none() {
					continue
				}
				wrong++
				sum.add(r.faults)
				if v.minFaultPercent == 0 && wrong <= 3 {
					t.Errorf("seed %d: %v", seed, r.faults)
				}
				if v.minFaultPercent == 0 && wrong <= 3 || *modelSeed != 0 {
					replay(t, seed, rules, v.world)
				}
			}
			t.Logf("%5.1f %% of %d runs (%v), %.1f fills each: %s", 100*float64(wrong)/float64(runs), runs, sum, float64(fills)/float64(runs), v.name)
			if float64(wrong) < enough && *modelSeed == 0 {
				t.Errorf("only %d of %d runs found a fault, want %d %%", wrong, runs, v.minFaultPercent)
			}
		})
	}
}

// With all rules in force, no scenario has faults. So a fault in TestModelRules is due to the removed rule.
func TestModelScenariosHaveNoFaults(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, world := range map[string]modelWorld{
		"restored": restoredWorld, "taken": takenWorld, "frozen": frozenWorld, "late": lateWorld, "cleaned": cleanedWorld, "refused": refusedWorld,
		"refused, and taken over": lateRefusals,
	} {
		t.Run(name, func(t *testing.T) {
			for _, seed := range modelSeeds(1_000, 40) {
				if r := runModel(seed, modelRules{}, world, false); !r.faults.none() {
					replay(t, seed, modelRules{}, world)
					t.Fatalf("seed %d: %v", seed, r.faults)
				}
			}
		})
	}
}

// The broker must partition by the store's partition. A perfect broker then leaves no gaps. With the stream as key, the
// messages of a partition overtake each other, and each time the consumer reads the outbox.
func TestModelBrokerKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	seeds := modelSeeds(1_000, 40)
	fills := func(rules modelRules) float64 {
		sum := 0
		for _, seed := range seeds {
			r := runModel(seed, rules, modelWorld{perfect: true}, false)
			if !r.faults.none() {
				replay(t, seed, rules, modelWorld{perfect: true})
				t.Errorf("seed %d: %v", seed, r.faults)
			}
			sum += r.fills
		}
		return float64(sum) / float64(len(seeds))
	}
	partition, stream := fills(modelRules{}), fills(modelRules{keyIsStream: true})
	t.Logf("gap fills per run: %.1f with the partition as key, %.1f with the stream", partition, stream)
	if partition != 0 {
		t.Errorf("got %.1f gap fills per run with the partition as key, want none", partition)
	}
	if stream < 20 && *modelSeed == 0 {
		t.Errorf("got %.1f gap fills per run with the stream as key, want at least 20", stream)
	}
}
