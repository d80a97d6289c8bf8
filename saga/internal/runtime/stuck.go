package runtime

import (
	"fmt"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// stuckLines limits the log lines per second about stuck instances.
const stuckLines = 10

// stuckChange is an instance that became stuck, or stuck for another reason.
type stuckChange struct {
	store.ID
	reason, step string
}

// noteStuck remembers a change of the stuck state for the log.
func (t *txn) noteStuck(in *instance, to flow.Stuck) {
	if was := in.Header.Stuck; to.Reason != "" && (in.New || was.Reason != to.Reason || was.Step != to.Step) {
		t.stuck = append(t.stuck, stuckChange{in.ID, to.Reason, to.Step})
	}
}

// logStuck reports committed changes. It omits the stuck text, which may contain payloads.
func (sg *Saga) logStuck(stuck []stuckChange) {
	sg.totals[Stuck].Add(int64(len(stuck)))
	for _, s := range stuck {
		fits, leftOut := sg.stuckLog.allow(time.Now())
		if !fits {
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
}

// logLimiter allows stuckLines lines per second and counts the rest.
type logLimiter struct {
	mu              sync.Mutex
	began           time.Time
	logged, leftOut int
}

func (l *logLimiter) allow(now time.Time) (fits bool, leftOut int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.Sub(l.began) >= time.Second {
		l.began, l.logged = now, 0
	}
	if l.logged >= stuckLines {
		l.leftOut++
		return false, 0
	}
	l.logged++
	leftOut, l.leftOut = l.leftOut, 0
	return true, leftOut
}

// setStuck replaces the stuck state of a row without running its definition. The caller stores it with Annotate.
func (t *txn) setStuck(in *instance, to flow.Stuck) {
	t.noteStuck(in, to)
	in.Progress, in.Header.Stuck = flow.WithCause(in.Progress, in.Header.Stuck, to.Cause), to
}

func describeStuck(n int) string {
	many := fmt.Sprint(n)
	switch {
	case n == 1:
		return "1 instance is stuck and waits for people: List with Stuck has it"
	case n >= store.MaxStuck:
		many += " or more"
	}
	return many + " instances are stuck and wait for people: List with Stuck has them"
}
