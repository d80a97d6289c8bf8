package aggregate

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

type failureKind uint8

const (
	cannotRead   failureKind = iota // the snapshot store fails, which affects every stream
	cannotSave                      // likewise, for writes
	cannotEncode                    // the state of one stream cannot be encoded
	cannotUse                       // the snapshot of one stream is unusable
	failureKinds                    // the number of kinds
)

var failureMessages = [failureKinds]struct{ begins, ends string }{
	cannotRead:   {"snapshots cannot be read; replaying whole streams", "snapshots can be read again"},
	cannotSave:   {"snapshots cannot be stored", "snapshots can be stored again"},
	cannotEncode: {"snapshot skipped because the state cannot be encoded", "the state can be encoded again"},
	cannotUse:    {"a snapshot cannot be used; loading from an older one or from the events", "the unusable snapshot is gone"},
}

// suppressFor limits how long the failure of one stream suppresses log lines about other streams.
const suppressFor = time.Hour

// failureLog logs one line when a failure begins and one when it ends, however many commands it affects. It tracks only
// one stream per kind of failure. It is safe for concurrent use.
type failureLog struct {
	logger *slog.Logger
	clock  func() time.Time

	mu     sync.Mutex // held while logging, so that lines appear in the order of the changes
	active [failureKinds]atomic.Pointer[activeFailure]
}

type activeFailure struct {
	stream eventstore.StreamID
	since  time.Time
	count  atomic.Int64
}

// affectsStore reports whether the failure concerns the whole store, and so ends with a success on any stream. Other
// failures end only with a success on the same stream. Otherwise a failing and a healthy stream would flood the log.
func (kind failureKind) affectsStore() bool { return kind == cannotRead || kind == cannotSave }

// recordFailure counts a failure, and logs it if it is the first of its kind.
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

// countIfLogged reports whether a failure of this kind has already been logged. If so, it counts the new occurrence.
func (l *failureLog) countIfLogged(kind failureKind, stream eventstore.StreamID) bool {
	failure := l.active[kind].Load()
	if failure == nil || !kind.affectsStore() && failure.stream != stream && l.clock().Sub(failure.since) >= suppressFor {
		return false
	}
	failure.count.Add(1)
	return true
}

// recordSuccess ends the active failure that the success resolves, if any, and logs the recovery.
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
