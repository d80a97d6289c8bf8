package aggregate

import (
	"context"
	"iter"
	"log/slog"
	"sync/atomic"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/prefetch"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/snapshot"
)

// periodHeader holds the fingerprint and the build of the code that has checked an opening event.
const periodHeader = "daybook-period"

// periods decides whether a load may begin at an opening event. A later release may fold the earlier events into a
// state that the event does not carry, so it is treated like a snapshot: it needs this code's fingerprint, and those of
// other builds are audited.
type periods struct {
	fingerprint string
	stamp       eventstore.Metadata // for new opening events
	builds      *builds
	lacks       atomic.Bool // an opening event that lacks a part of the replayed state has been logged
	overwrites  atomic.Bool // likewise for one that overwrites a part
	logger      *slog.Logger
}

// newPeriods returns nil if typ has no opening events.
func newPeriods(store *ability.Set, typ *definition, policy snapshot.Policy) *periods {
	if len(typ.opening) == 0 {
		return nil
	}
	policy = policyWithDefaults(policy)
	state := typ.state.goType
	// Unlike the fingerprint of a snapshot, the shape includes the fields that a codec skips.
	format := roundtrip.NewVerifier(state, "").Shape() + upcast.Of(typ.catalog).Fingerprint()
	p := &periods{fingerprint: roundtrip.Fingerprint(state, format, policy.Revision), builds: newBuilds(store.App, typ.userEvolve, policy.Revision), logger: policy.Logger}
	p.stamp.Headers = map[string]string{periodHeader: p.fingerprint + p.builds.parameter()}
	return p
}

// forLoad returns the context for a read of the current state from store, which may then skip earlier periods.
func (r *repository) forLoad(ctx context.Context, store any) context.Context {
	if r.periods == nil {
		return prefetch.ForFold(ctx, store)
	}
	return prefetch.FromPeriod(ctx, store)
}

// loadPeriod returns the current state without using a snapshot.
func (r *repository) loadPeriod(ctx context.Context, stream eventstore.StreamID) (loaded, error) {
	if err := stream.Validate(); err != nil {
		return loaded{}, err
	}
	return r.foldPeriod(ctx, stream, r.store.ReadStream(r.forLoad(ctx, r.store), stream, eventstore.Range{}))
}

// foldPeriod folds events that begin with the stream's first event or with an opening event. If that opening event
// cannot be trusted, it replays the whole stream instead.
func (r *repository) foldPeriod(ctx context.Context, stream eventstore.StreamID, events iter.Seq2[eventstore.RecordedEvent, error]) (state loaded, err error) {
	var opening *eventstore.RecordedEvent
	for e, err := range events {
		if err != nil {
			return state, err
		}
		if p := r.periods; p != nil && state.version == 0 && e.Version > 1 {
			if !p.isProven(stream, e) || !hasType(r.typ.catalog, e.Type, r.typ.opening) {
				opening = new(e)
				break
			}
			state.version = e.Version - 1
		}
		if err := r.foldOne(&state, stream, e, nil); err != nil {
			return state, err
		}
	}
	if opening != nil {
		return r.loadAndAuditPeriod(ctx, stream, *opening)
	}
	return state, nil
}

// stampOf describes an opening event in the form that [builds] takes.
func stampOf(opening eventstore.RecordedEvent) snapshot.Snapshot {
	return snapshot.Snapshot{Position: opening.Position, ContentType: opening.Metadata.Headers[periodHeader]}
}

// fits reports whether code with this fingerprint has checked an opening event.
func (p *periods) fits(opening eventstore.RecordedEvent) bool {
	fingerprint, _ := splitContentType(stampOf(opening))
	return fingerprint == p.fingerprint
}

// isProven reports whether a load may begin at an opening event.
func (p *periods) isProven(stream eventstore.StreamID, opening eventstore.RecordedEvent) bool {
	stamp := stampOf(opening)
	return p.fits(opening) && (!p.builds.isForeign(stamp) || p.builds.hasMatched(stream, stamp))
}

// loadAndAuditPeriod replays the stream, and compares the states before and after the opening event with the state that
// the event carries. If the event lacks nothing, later loads begin there. If it overwrites something, a replay gives the
// same state, so that is only logged.
func (r *repository) loadAndAuditPeriod(ctx context.Context, stream eventstore.StreamID, opening eventstore.RecordedEvent) (loaded, error) {
	if !hasType(r.typ.catalog, opening.Type, r.typ.opening) { // Evolve may not expect this event in the zero state
		return r.replay(ctx, stream, eventstore.Range{})
	}
	state, err := r.replay(ctx, stream, eventstore.Range{To: opening.Version - 1})
	if err != nil {
		return state, err
	}
	carried := loaded{stateInfo: stateInfo{version: opening.Version - 1}}
	if err := r.foldOne(&carried, stream, opening, nil); err != nil {
		return state, err
	}
	before, differed := r.typ.state.difference(state.state, carried.state, false)
	if err := r.foldOne(&state, stream, opening, nil); err != nil {
		return state, err
	}
	p := r.periods
	after, differs := r.typ.state.difference(state.state, carried.state, false)
	if !differs {
		p.builds.noteMatch(stream, stampOf(opening))
	}
	switch {
	case differs && p.fits(opening) && !p.lacks.Swap(true):
		p.logger.WarnContext(ctx, "aggregate: an opening event of another build differs from a replay; replaying its stream",
			"category", r.typ.category, "difference", after)
	case differed && (!differs || after != before) && !personal.HasErased(opening.Data) && !p.overwrites.Swap(true):
		p.logger.WarnContext(ctx, "aggregate: an opening event overwrites what this code computes from the earlier events",
			"category", r.typ.category, "difference", before)
	}
	err = r.foldRest(ctx, &state, stream)
	return state, err
}
