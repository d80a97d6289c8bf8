package delivery

import (
	"log/slog"
	"sync"

	"github.com/daybook-go/daybook/internal/worker/parking"
)

// loggedFallbacks is the number of fallbacks in a row that is logged. A short outage or a refused message causes fewer.
const loggedFallbacks = 3

// batchFailure is the result of a batch. Its err is nil if the broker has accepted the batch.
type batchFailure struct {
	topic string
	err   error
}

// fallbackLog logs when the batches of a topic keep failing although single messages succeed, and when that ends. The
// relay then makes progress, so nothing else shows why it is slow. It is safe for concurrent use.
type fallbackLog struct {
	log    *slog.Logger
	mu     sync.Mutex
	inARow map[string]int // by topic: the fallbacks since its last accepted batch
}

// sentAlone notes that the broker has accepted a single message right after a failed batch.
func (f *fallbackLog) sentAlone(failed batchFailure) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.inARow[failed.topic]++; f.inARow[failed.topic] == loggedFallbacks {
		f.log.Warn("relay sends messages one at a time, because its batches fail", "topic", failed.topic, "reason", parking.ReasonOf(failed.err))
	}
}

// sentBatch notes that the broker has accepted a batch.
func (f *fallbackLog) sentBatch(topic string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.inARow[topic] >= loggedFallbacks {
		f.log.Info("relay sends batches again", "topic", topic)
	}
	delete(f.inARow, topic)
}
