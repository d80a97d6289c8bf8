package aggregate

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

// failureKind is one way in which snapshots can fail a repository.
type failureKind uint8

const (
	cannotRead   failureKind = iota // the store: every stream is affected
	cannotSave                      // the store as well
	cannotEncode                    // the state of one stream
	cannotUse                       // the snapshot of one stream
	failureKinds
)

var failureMessages = [failureKinds]struct{ begins, ends string }{
	cannotRead:   {"snapshots cannot be read; whole streams are", "snapshots can be read again"},
	cannotSave:   {"no snapshot was taken", "snapshots are taken again"},
	cannotEncode: {"no snapshot was taken, the state cannot be encoded", "the state can be encoded again"},
	cannotUse:    {"a snapshot cannot be used; an older one or the events are", "the snapshot is no longer in the way"},
}

// suppressFor bounds how long the trouble of one stream keeps that of others out of the log.
const suppressFor = time.Hour

// failureLog writes a line when a trouble begins and one when it ends, however many commands there are in between. It
// remembers one stream for each kind, never one per aggregate. It is safe for concurrent use.
type failureLog struct {
	logger *slog.Logger
	clock  func() time.Time

	mu     sync.Mutex // held while a line is written, so that lines are in the order of the changes
	active [failureKinds]atomic.Pointer[activeFailure]
}

type activeFailure struct {
	stream eventstore.StreamID
	since  time.Time
	count  atomic.Int64
}

// affectsStore: a trouble of the store ends with the first success, whatever the stream. One of a stream ends only there:
// else a stream that fails and one that works would take turns in the log.
func (kind failureKind) affectsStore() bool { return kind == cannotRead || kind == cannotSave }

// recordFailure notes a failure; only the one that begins a trouble is logged.
func (l *failureLog) recordFailure(ctx context.Context, kind failureKind, stream eventstore.StreamID, v eventstore.Version, err error) {
	if l.countIfLogged(kind, stream) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.countIfLogged(kind, stream) {
		return
	}
	failure := &activeFailure{stream: stream, since: l.clock()}
	failure.count.Store(1)
	l.active[kind].Store(failure)
	l.logger.WarnContext(ctx, "aggregate: "+failureMessages[kind].begins,
		"aggregate", stream.String(), "version", int64(v), "error", err.Error())
}

// countIfLogged reports whether the failure belongs to a trouble that has been logged, and counts it.
func (l *failureLog) countIfLogged(kind failureKind, stream eventstore.StreamID) bool {
	failure := l.active[kind].Load()
	if failure == nil || !kind.affectsStore() && failure.stream != stream && l.clock().Sub(failure.since) >= suppressFor {
		return false
	}
	failure.count.Add(1)
	return true
}

// recordSuccess notes a success.
func (l *failureLog) recordSuccess(ctx context.Context, kind failureKind, stream eventstore.StreamID) {
	if !l.endedBy(kind, stream) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.endedBy(kind, stream) {
		return
	}
	failure := l.active[kind].Swap(nil)
	l.logger.InfoContext(ctx, "aggregate: "+failureMessages[kind].ends,
		"aggregate", stream.String(), "failures", failure.count.Load(), "since", failure.since)
}

func (l *failureLog) endedBy(kind failureKind, stream eventstore.StreamID) bool {
	failure := l.active[kind].Load()
	return failure != nil && (kind.affectsStore() || failure.stream == stream)
}
