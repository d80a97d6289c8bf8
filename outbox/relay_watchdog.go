package outbox

import (
	"fmt"
	"log/slog"
	"sync"
	"time"
)

// watchdog detects a call of Publish that does not return. It cannot interrupt the call, so it only logs when the call
// becomes slow and when it ends. begin and end may be called on a nil watchdog.
type watchdog struct {
	limit time.Duration // for one call

	mu      sync.Mutex
	log     *slog.Logger
	queues  *queueSet
	timer   *time.Timer // nil before the first round
	inRound bool
	logged  publishCall // the slow call that was logged in this round
}

// watchQueues attaches the segment's watchdog to the queues of a new lease term.
func (s *segment) watchQueues(queues *queueSet) {
	w := s.watchdog
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queues, queues.watchdog = queues, w
}

// slowCall returns the longest-running call and reports whether it has exceeded the limit.
func (w *watchdog) slowCall() (publishCall, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.queues == nil {
		return publishCall{}, false
	}
	c, ok := w.queues.oldestCall()
	return c, ok && time.Since(c.began) >= w.limit
}

// begin and end enclose each publishing round.
func (w *watchdog) begin() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inRound = true
	if w.timer == nil {
		w.timer = time.AfterFunc(w.limit, w.check)
	} else {
		w.timer.Reset(w.limit)
	}
}

func (w *watchdog) end() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inRound = false
	w.timer.Stop()
	if was := w.logged; !was.began.IsZero() {
		w.logged = publishCall{}
		w.log.Info("relay no longer waits for the publisher", "topic", was.topic, "position", was.position, "waited", time.Since(was.began))
	}
}

// check runs when the timer fires. It logs a slow call, or else resets the timer.
func (w *watchdog) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.inRound {
		return
	}
	c, ok := w.queues.oldestCall()
	rest := w.limit
	if ok {
		rest -= time.Since(c.began)
	}
	if rest > 0 {
		w.timer.Reset(rest)
		return
	}
	w.logged = c
	w.log.Warn("relay waits for the publisher", "reason", c.describe())
}

func (c publishCall) describe() string {
	return fmt.Sprintf("publishing position %s on topic %q has not returned for %v: give the publisher a timeout",
		c.position, c.topic, time.Since(c.began).Round(time.Millisecond))
}
