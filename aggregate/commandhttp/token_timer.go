package commandhttp

import (
	"context"
	"time"
)

// workContext is [API.workContext] for work whose reads may wait for a token. Config.Time excludes those waits. t may be
// nil.
func (req *request) workContext(t *tokenReads) (context.Context, context.CancelFunc) {
	limit := req.api.cfg.Time
	if t == nil {
		return req.api.workContext(req.r.Context(), limit)
	}
	longest, release := req.api.workContext(req.r.Context(), limit+max(t.want.timeout, minWait))
	running, cancel := context.WithCancelCause(longest)
	timer := &workTimer{Context: longest, running: running, due: time.Now().Add(limit)}
	timer.expiry = time.AfterFunc(limit, func() { cancel(context.DeadlineExceeded) })
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = timer
	return timer, func() {
		timer.expiry.Stop()
		release()
	}
}

// workTimer is a context with a timeout that can be paused. Its deadline is the latest time at which it can end.
type workTimer struct {
	context.Context
	running context.Context
	expiry  *time.Timer
	due     time.Time
}

func (w *workTimer) Done() <-chan struct{} { return w.running.Done() }
func (w *workTimer) Err() error            { return context.Cause(w.running) }

// pause stops the timeout until resume is called. Pauses must not overlap.
func (w *workTimer) pause() (resume func()) {
	w.expiry.Stop()
	left := time.Until(w.due)
	return func() {
		w.due = time.Now().Add(left)
		w.expiry.Reset(left)
	}
}
