package inbox

import (
	"sync"
	"time"
)

// retainFor is well above the pause between two lease terms. Older messages are dropped and left for the broker to
// redeliver, because an operator may have reset the inbox since.
const retainFor = time.Minute

// retained holds the messages that the last lease term received but did not commit. The next term applies them before
// it subscribes. A database outage therefore costs one redelivery instead of one per retry. This matters because
// brokers drop a message after too many redeliveries. The broker's own copies arrive later, as duplicates.
type retained struct {
	mu         sync.Mutex
	deliveries []delivery
	expiry     *time.Timer
}

// replace retains deliveries, which must have been rejected, and returns the previous ones.
func (r *retained) replace(deliveries []delivery) (previous []delivery) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.expiry != nil {
		r.expiry.Stop()
	}
	previous, r.deliveries = r.deliveries, deliveries
	if len(deliveries) > 0 {
		r.expiry = time.AfterFunc(retainFor, func() { r.replace(nil) })
	}
	return previous
}
