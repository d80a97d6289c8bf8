package runtime

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// foreignSample describes, at one moment, the inputs that wait for versions that this process lacks.
type foreignSample struct {
	at     time.Time // zero if there is no sample
	inputs map[int]store.ForeignInputs
	last   int64 // the highest input number
}

// reportMissing marks instances as stuck if no process has their version. waiting is true if inputs wait for a version
// that this process lacks.
//
// Such inputs are normal during a rolling deploy, when the poller of another process takes them. A version therefore
// counts as missing only if none of its inputs was taken between two samples.
func (p *poller) reportMissing(ctx context.Context, waiting bool) error {
	before := p.foreign
	if !waiting {
		p.foreign = foreignSample{}
		return nil
	}
	if time.Since(before.at) < p.cfg.Lease/2+2*p.cfg.Poll {
		return nil
	}
	db := p.pool.Load().Background
	inputs, err := p.Store.ForeignInputs(ctx, db, slices.Collect(maps.Keys(p.machines)), before.last)
	if err != nil {
		return err
	}
	p.foreign = foreignSample{at: time.Now(), inputs: inputs}
	for version, now := range inputs {
		p.foreign.last = max(p.foreign.last, now.Last)
		earlier, sampled := before.inputs[version]
		for more := sampled && now.Old >= earlier.All; more; {
			ids, err := p.Store.MarkMissing(ctx, db, version, store.MaxStuck)
			if err != nil {
				return err
			}
			stuck := make([]stuckChange, len(ids))
			for n, id := range ids {
				stuck[n] = stuckChange{ID: id, reason: flow.HandlerMissing}
			}
			p.logStuck(stuck)
			more = len(ids) == store.MaxStuck
		}
	}
	return nil
}

// sendAgain returns the effects of a reply that returns a command for lack of a handler. The command keeps its ID and
// idempotency key, and the definition sees no failure. If its step has ended meanwhile, the dispatcher refuses it.
func (inst *instance) sendAgain(in flow.Input) flow.Effects {
	o := in.Origin
	c := flow.Command{ID: in.Reply.Command, Step: o.Step, Direction: o.Direction, Intent: o.Intent, Again: true}
	if m, ok := inst.machine.(flow.RetryPolicies); ok {
		c.Retry = m.RetryOf(inst.state, o)
	}
	inst.state.UpdateStuck(in, flow.Effects{})
	return flow.Effects{Commands: []flow.Command{c}, History: []flow.Entry{{Kind: "sent again", Step: o.Step, Text: "no process had its handler"}}}
}
