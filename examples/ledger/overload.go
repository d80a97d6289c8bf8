package main

import (
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
)

// overloadQuietPeriod is the time without rejections after which an overload counts as over.
const overloadQuietPeriod = 10 * time.Second

// overloadLog observes the admission gate. It logs one line when an overload begins and one when it ends, however many
// requests are rejected. It is safe for concurrent use.
type overloadLog struct {
	eventstore.Observer
	log *slog.Logger

	mu             sync.Mutex
	firstRejection time.Time // zero outside an overload
	lastRejection  time.Time
	rejections     int
	quietTimer     *time.Timer // runs checkRecovery; nil outside an overload
	closed         bool
}

// newOverloadLog returns an overloadLog that forwards all observations to next, which may be nil.
func newOverloadLog(log *slog.Logger, next eventstore.Observer) *overloadLog {
	if next == nil {
		next = eventstore.NopObserver{}
	}
	return &overloadLog{Observer: next, log: log}
}

// ObserveAdmission counts a rejected request, and logs the first rejection of an overload.
func (l *overloadLog) ObserveAdmission(o eventstore.AdmissionObservation) {
	l.Observer.ObserveAdmission(o)
	var overloaded *admission.OverloadedError
	if !errors.As(o.Err, &overloaded) || !l.countRejection() {
		return
	}
	l.log.Warn("server overloaded; rejecting requests", "reason", string(overloaded.Reason), "class", o.Class,
		"waiting", o.Queue, "atOnce", o.Limit)
}

// countRejection records a rejection and reports whether it begins an overload.
func (l *overloadLog) countRejection() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.lastRejection = time.Now()
	l.rejections++
	if l.quietTimer != nil {
		return false
	}
	l.firstRejection = l.lastRejection
	l.quietTimer = time.AfterFunc(overloadQuietPeriod, l.checkRecovery)
	return true
}

// checkRecovery logs the end of the overload if the quiet period has passed. Otherwise it resets the timer.
func (l *overloadLog) checkRecovery() {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return
	}
	if left := overloadQuietPeriod - time.Since(l.lastRejection); left > 0 {
		l.quietTimer.Reset(left)
		l.mu.Unlock()
		return
	}
	rejections, duration := l.rejections, l.lastRejection.Sub(l.firstRejection)
	l.rejections, l.quietTimer, l.firstRejection = 0, nil, time.Time{}
	l.mu.Unlock()
	l.log.Info("server no longer overloaded", "sentAway", rejections, "within", duration.Round(time.Millisecond))
}

// close stops the logging. Later observations are still forwarded.
func (l *overloadLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	if l.quietTimer != nil {
		l.quietTimer.Stop()
	}
}
