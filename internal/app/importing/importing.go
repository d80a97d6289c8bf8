// Package importing encodes the typed events of App.Import, and passes them to the store's import in small batches.
package importing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const (
	// A batch ends with the stream that reaches one of these sizes. They are small, because readers wait for its
	// transaction, and commands for its locks.
	batchEvents, batchBytes = 250, 1 << 20
	// The adjacent events of one stream are split into batches only at these sizes, which the store takes at once.
	streamEvents, streamBytes = 5000, 4 << 20
	// patience is how long a batch waits for the source. Its last stream may be unfinished, and waits once more.
	patience = 500 * time.Millisecond
)

// Import describes one call of App.Import.
type Import struct {
	Store      *pgstore.Store
	Config     pgstore.ImportConfig
	Aggregates map[string]ability.Aggregate // by category
	Tenants    bool
	// Stored receives the counts of each batch, also of one that has failed after a part was committed.
	Stored func(postgres.ImportResult)
}

// Run imports events. It reads them on the caller's goroutine, and has no transaction open while it does.
func (im *Import) Run(ctx context.Context, events iter.Seq2[eventstore.Event[any], error]) error {
	im.Config.Lifecycle = lifecycleOf(im.Aggregates)
	input := &eventlog.Input{Defaults: eventstore.MetadataFrom(ctx), SamePayload: im.samePayload}
	b := &batcher{Import: im, ctx: tenancy.Replace(ctx, ""), input: input}
	defer b.stop() // the source may panic
	c := encoder{Import: im}
	var count int64
	var failure error
	var unfinished eventstore.StreamID
	for in, err := range events {
		count++
		if err = cmp.Or(err, ctx.Err()); err != nil {
			failure, unfinished = fmt.Errorf("read event %d: %w", count, err), c.stream
			break
		}
		e, err := c.next(ctx, in)
		if err != nil {
			failure, unfinished = fmt.Errorf("event %d (stream %q, version %d): %w", count, e.Stream, e.Version, err), e.Stream
			break
		}
		if !b.add(e) {
			break
		}
	}
	return b.finish(failure, unfinished)
}

// batcher collects events and stores them. If the source is slow, a timer does so on its own goroutine.
type batcher struct {
	*Import
	ctx   context.Context
	input *eventlog.Input

	mu       sync.Mutex
	pending  []eventstore.RecordedEvent
	bytes    int         // of pending
	timer    *time.Timer // nil while nothing is pending
	done     int64       // the number of events that are stored or left out
	last     string      // describes the last of them
	err      error       // of the store
	panicked any         // on the timer's goroutine
}

func sizeOf(e *eventstore.RecordedEvent) int {
	size := len(e.Data)
	for name, value := range e.Metadata.Headers {
		size += len(name) + len(value)
	}
	return size
}

// add adds an event, and reports whether the import can go on.
func (b *batcher) add(e eventstore.RecordedEvent) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch n := len(b.pending); {
	case n > 0 && b.pending[n-1].Stream != e.Stream && (n >= batchEvents || b.bytes >= batchBytes):
		b.store(n)
	case n >= streamEvents || b.bytes >= streamBytes:
		b.storeFinished()
	}
	b.pending, b.bytes = append(b.pending, e), b.bytes+sizeOf(&e)
	b.startTimer()
	return b.err == nil
}

// startTimer starts the timer if events are pending and it is not running.
func (b *batcher) startTimer() {
	if b.timer != nil || len(b.pending) == 0 || b.err != nil {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(patience, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		defer func() {
			if p := recover(); p != nil {
				b.panicked, b.err = p, errors.New("panic")
			}
		}()
		if b.timer == timer { // otherwise it was stopped while it waited for the lock
			b.storeFinished()
			b.startTimer()
		}
	})
	b.timer = timer
}

func (b *batcher) stopTimer() {
	if b.timer != nil {
		b.timer.Stop()
		b.timer = nil
	}
}

func (b *batcher) stop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stopTimer()
}

// before returns the number of pending events, without those of stream at their end.
func (b *batcher) before(stream eventstore.StreamID) int {
	n := len(b.pending)
	for n > 0 && b.pending[n-1].Stream == stream {
		n--
	}
	return n
}

// storeFinished stores the pending events before the last stream, or that stream if there is no other.
func (b *batcher) storeFinished() {
	n := len(b.pending)
	b.store(cmp.Or(b.before(b.pending[n-1].Stream), n))
}

// store stores the first n pending events, unless the store has failed before.
func (b *batcher) store(n int) {
	if b.stopTimer(); n == 0 || b.err != nil {
		return
	}
	cfg, leftBefore := b.Config, b.leftOut()
	cfg.Origin = eventlog.Origin{Before: b.done, RefuseForgotten: true, Input: b.input}
	result, err := b.Store.Import(b.ctx, func(yield func(eventstore.RecordedEvent, error) bool) {
		for i := 0; i < n && yield(b.pending[i], nil); i++ {
		}
	}, cfg)
	b.err = cmp.Or(errors.Unwrap(err), err) // the store's wrapping counts only this batch
	if handled := result.Imported + result.Skipped + b.leftOut() - leftBefore; handled > 0 {
		e := &b.pending[handled-1]
		b.done, b.last = b.done+handled, fmt.Sprintf(", up to version %d of stream %q", e.Version, e.Stream)
		b.Stored(result)
	}
	for i := range n {
		b.bytes -= sizeOf(&b.pending[i])
	}
	b.pending = slices.Delete(b.pending, 0, n)
}

func (b *batcher) leftOut() int64 {
	if b.Config.LeaveOutChanged == nil {
		return 0
	}
	return b.Config.LeaveOutChanged.Events
}

// finish stores the pending events, except those at their end that belong to the stream which failure has left
// unfinished. It returns the error of the import.
func (b *batcher) finish(failure error, unfinished eventstore.StreamID) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.panicked != nil {
		panic(b.panicked)
	}
	b.store(b.before(unfinished))
	if failure = cmp.Or(b.err, failure); failure == nil {
		return nil
	}
	outcome := "stored"
	if b.leftOut() > 0 {
		outcome = "stored or left out"
	}
	return fmt.Errorf("stopped with the first %d events %s%s: %w", b.done, outcome, b.last, failure)
}
