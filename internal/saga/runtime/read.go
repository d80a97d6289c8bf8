package runtime

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Reading is a decoded instance, as it was stored at one moment.
type Reading struct {
	Instance *flow.Instance
	Machine  flow.Machine
	Delayed  bool // it is paused, or has inputs that are buffered or held up by a dead letter
	Parked   bool // such a dead letter needs an operator
	Slow     bool // see [store.Latest]
	EndedAt  time.Time
	Timers   map[string]time.Time // due times by name
}

// Read decodes the latest run of a key as a reaction would. It takes no lock, and the saga need not be running.
func (sg *Saga) Read(ctx context.Context, db pgsql.DB, key string) (Reading, error) {
	found, err := sg.Store.ReadLatest(ctx, db, store.RunAt{Key: key})
	if err != nil {
		return Reading{}, err
	}
	latest, ok := found[store.RunAt{Key: key}]
	if !ok {
		return Reading{}, sentinel.ErrNoInstance
	}
	return sg.Decode(latest)
}

// Decode decodes a run that was read. It leaves latest unchanged, which other callers may share.
func (sg *Saga) Decode(latest store.Latest) (Reading, error) {
	version := latest.Header.Version
	inst := &instance{Row: latest.Row, machine: sg.machines[version]}
	switch {
	case inst.machine != nil:
	case version > sg.newest.Version():
		return Reading{}, fmt.Errorf("the instance runs version %d, and this process has up to %d: %w", version, sg.newest.Version(), eventstore.ErrNewerVersion)
	default:
		return Reading{}, fmt.Errorf("the instance has version %d, which this process lacks: register that version too, for as long as its instances are read", version)
	}
	if err := sg.restore(inst); err != nil {
		return Reading{}, err
	}
	return Reading{
		Instance: inst.state, Machine: inst.machine, Delayed: inst.PausedAt != nil || inst.Buffered > 0 || latest.HeldUp,
		Parked: latest.Parked, Slow: latest.Slow, EndedAt: latest.EndedAt, Timers: maps.Clone(latest.Timers),
	}, nil
}
