// Package prefetch announces reads to a store, which may then make them in one round trip. The announcement travels in
// the context. The memory store ignores it.
package prefetch

import (
	"context"
	"iter"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/snapshot"
)

// Read describes one read of a stream, whose ID must be valid. It reads Range or, if Fingerprint is set, the latest
// snapshot and the events from there on.
type Read struct {
	Stream      eventstore.StreamID
	Range       eventstore.Range
	Fingerprint string
	Period      bool // see [FromPeriod]
}

// Result answers a Read.
type Result struct {
	Snapshot snapshot.Snapshot
	Events   iter.Seq2[eventstore.RecordedEvent, error]
}

type planKey struct{}

type plan struct {
	reads []Read
	valid func() bool

	mu      sync.Mutex
	store   any      // the store that fetched the results
	results []Result // parallel to reads; a result is zeroed when it is taken
}

// Announce returns a context for the given reads. Their results are used only while valid returns true.
func Announce(ctx context.Context, reads []Read, valid func() bool) context.Context {
	return context.WithValue(ctx, planKey{}, &plan{reads: reads, valid: valid})
}

// Take returns the result of an announced read. Each result can be taken once, and the first call fetches all results.
// If there is no error and Events is nil, the store must read as usual.
func Take[S comparable](ctx context.Context, store S, read Read, fetch func(S, context.Context, []Read) ([]Result, error)) (result Result, err error) {
	p, ok := ctx.Value(planKey{}).(*plan)
	if !ok {
		return result, nil
	}
	i := slices.Index(p.reads, read)
	if i < 0 || !p.valid() {
		return result, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.store == nil {
		p.store = store
		p.results, err = fetch(store, ctx, p.reads)
	}
	if p.store == any(store) && p.results != nil {
		result, p.results[i] = p.results[i], Result{}
	}
	return result, err
}
