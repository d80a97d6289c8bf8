package runtime

import (
	"fmt"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
)

// stuckLines limits the log lines per second about stuck instances.
const stuckLines = 10

// stuckChange records that an instance became stuck, or that its stuck reason or step changed.
type stuckChange struct {
	store.ID
	reason, step string
}

// noteStuck records a change of the stuck state, to be logged after the commit.
func (t *txn) noteStuck(inst *instance, to flow.Stuck) {
	if was := inst.Header.Stuck; to.Reason != "" && (inst.New || was.Reason != to.Reason || was.Step != to.Step) {
		t.stuck = append(t.stuck, stuckChange{inst.ID, to.Reason, to.Step})
	}
}

// logStuck logs committed changes of the stuck state. It omits the stuck text, which may contain payloads.
func (sg *Saga) logStuck(stuck []stuckChange) {
	for _, s := range stuck {
		allowed, leftOut := sg.stuckLog.allow(time.Now())
		if !allowed {
			continue
		}
		attrs := []any{"key", s.Key, "run", s.Run, "reason", s.reason}
		if s.step != "" {
			attrs = append(attrs, "step", s.step)
		}
		if leftOut > 0 {
			attrs = append(attrs, "left_out", leftOut)
		}
		sg.log.Error("a saga instance is stuck: run `daybook saga why`", attrs...)
	}
	sg.totals[Stuck].Add(int64(len(stuck))) // last, so that whoever sees the count finds the lines
}

// logLimiter allows stuckLines lines per second and counts the rest.
type logLimiter struct {
	mu              sync.Mutex
	began           time.Time
	logged, dropped int
}

// allow reports whether a line may be logged now. If so, it also returns the number of lines dropped since the last
// one.
func (l *logLimiter) allow(now time.Time) (allowed bool, leftOut int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.began) >= time.Second {
		l.began, l.logged = now, 0
	}
	if l.logged >= stuckLines {
		l.dropped++
		return false, 0
	}
	l.logged++
	leftOut, l.dropped = l.dropped, 0
	return true, leftOut
}

// setStuck replaces the stuck state of a row without running its definition. The caller stores it with Annotate.
func (t *txn) setStuck(inst *instance, to flow.Stuck) {
	t.noteStuck(inst, to)
	inst.Progress, inst.Header.Stuck = flow.WithCause(inst.Progress, inst.Header.Stuck, to.Cause), to
}

func describeStuck(n int) string {
	count := fmt.Sprint(n)
	switch {
	case n == 1:
		return "1 instance is stuck and needs an operator: see `daybook saga list NAME --stuck`"
	case n >= store.MaxStuck:
		count += " or more"
	}
	return count + " instances are stuck and need an operator: see `daybook saga list NAME --stuck`"
}
