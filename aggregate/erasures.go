package aggregate

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// erasureTracker prevents a state that was folded from personal fields from outliving an erasure. Cached states and
// snapshots carry their tenant's erasure count from before their load, and are used only while that count is current.
type erasureTracker struct {
	personal bool          // some event has personal fields
	untagged atomic.Bool   // no event has any now, but a load has met one that was stored with them
	last     atomic.Uint64 // the most recently read erasure count of the whole store
	removed  atomic.Uint64 // the most recently read [personal.Erasures.Removed]
}

func newErasureTracker(catalog *eventstore.Catalog) *erasureTracker {
	return &erasureTracker{personal: slices.ContainsFunc(catalog.Types(), func(name string) bool {
		t, ok := catalog.GoType(name)
		return ok && personal.Has(t)
	})}
}

// applies reports whether states may hold personal values.
func (e *erasureTracker) applies() bool { return e.personal || e.untagged.Load() }

// noteFolded starts the counting if an event has encrypted values although its type has lost the tags. States from
// before have the count 0, which is current only in a tenant without erasures.
func (r *repository) noteFolded(data []byte) {
	if r.erasures.applies() || !personal.IsEnvelope(data) {
		return
	}
	if first := !r.erasures.untagged.Swap(true); first && r.missesErasures() && (r.cache != nil || r.snapshots != nil) {
		r.logger().Warn("aggregate: the cache and snapshots are off", "category", r.typ.category, "error", r.missedErasuresError().Error())
	}
}

// missesErasures reports whether states may hold personal values, and the store cannot say when those are erased. The
// repository then neither keeps a state nor uses a kept one.
func (r *repository) missesErasures() bool {
	return r.erasures.untagged.Load() && !r.abilities.Erasures.IsOn()
}

func (r *repository) missedErasuresError() error {
	return fmt.Errorf("stored events have personal fields, which a kept state would retain after an erasure, because %T has no method Erasures: %s",
		r.store, r.abilities.Erasures.Off.Remedy)
}

// countErasures returns the erasure count of a stream's tenant, or that of a store without tenants. stream is a stored
// ID. After an erasure, it also evicts the cached states that may hold forgotten values, in any tenant.
func (r *repository) countErasures(ctx context.Context, stream eventstore.StreamID) (uint64, error) {
	if !r.abilities.Erasures.IsOn() || !r.erasures.applies() {
		return 0, nil
	}
	counts, err := r.abilities.Erasures.Value.ErasuresByTenant(ctx)
	if err != nil {
		return 0, err
	}
	if replace(&r.erasures.removed, counts.Removed) {
		r.evictIf(func(eventstore.StreamID, stateInfo) bool { return true }) // the removed tenant has no count any more
	}
	if replace(&r.erasures.last, counts.Total) {
		r.evictIf(func(stream eventstore.StreamID, state stateInfo) bool {
			return state.erasures != erasuresOf(counts, stream)
		})
	}
	return erasuresOf(counts, stream), nil
}

func (r *repository) evictIf(stale func(eventstore.StreamID, stateInfo) bool) {
	r.past.removeIf(stale)
	if r.cache != nil {
		r.cache.removeIf(stale)
	}
}

func erasuresOf(counts personal.Erasures, stream eventstore.StreamID) uint64 {
	tenant, _, _ := tenancy.Split(stream.ID)
	return counts.Of(tenant)
}

// replace stores n, and reports whether that changed the value. It does not write an unchanged value, which every load
// reads.
func replace(value *atomic.Uint64, n uint64) bool { return value.Load() != n && value.Swap(n) != n }

// fingerprint identifies the snapshots that are valid at an erasure count. erase_all_copies in SQL parses the suffix.
func (r *repository) fingerprint(erasures uint64) string {
	if !r.erasures.applies() {
		return r.snapshots.fingerprint
	}
	return r.snapshots.fingerprint + "+e" + strconv.FormatUint(erasures, 10)
}

// traceForHandler returns the context for a load, and a function that tells the projection of ctx, if any, of its result.
//
// A state that an undeclared wrapper delivers without a visible read of the store may come from the wrapper's memory. The
// rebuild after a deletion could then copy it again.
func (r *repository) traceForHandler(ctx context.Context) (_ context.Context, noteLoad func(eventstore.Version)) {
	handler := copies.From(ctx)
	if handler == nil {
		return ctx, func(eventstore.Version) {}
	}
	probe := &copies.Probe{Recorder: handler}
	return copies.With(ctx, probe), func(version eventstore.Version) {
		handler.NoteStream(r.typ.category, r.erasures.applies())
		if version > 0 && !r.abilities.IsOwn() && !probe.Reached() {
			handler.NoteUntraced()
		}
	}
}
