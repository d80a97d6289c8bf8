package outbox

import (
	"cmp"
	"fmt"
	"log/slog"
	"sync"

	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// wrapperLog warns once of each optional method that an application's wrapper hides, and without which results can be
// wrong.
type wrapperLog struct {
	log             *slog.Logger
	timeline, begin sync.Once
}

// newWrapperLog uses [slog.Default] if log is nil, because nothing else would reveal the mistake.
func newWrapperLog(log *slog.Logger) *wrapperLog {
	return &wrapperLog{log: cmp.Or(log, slog.Default())}
}

// checkRows warns unless rows reports failovers.
func (w *wrapperLog) checkRows(rows Rows) {
	if _, ok := rows.(eventlog.Timeline); ok {
		return
	}
	w.timeline.Do(func() {
		w.log.Warn("outbox: rows has no method TimelineStart, so consumers may apply messages that a failover has lost",
			"rows", fmt.Sprintf("%T", rows), "remedy", "embed *postgres.Outbox in the wrapper, or forward the method")
	})
}

// missedBegin warns of a consumer that reads the topic without a call of Begin.
func (w *wrapperLog) missedBegin(topic string) {
	w.begin.Do(func() {
		w.log.Warn("outbox: a consumer's source has no method Begin, so StartAt is ignored and cleanup does not wait for the consumer",
			"topic", topic, "remedy", "embed *outbox.Subscription or *outbox.Direct in the wrapper, instead of an interface")
	})
}
