package dispatch

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/refusals"
	"github.com/daybook-go/daybook/internal/worker/crash"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// allowanceKey names a [crash.Allowance] of a dispatcher. Commands from the source and from the table resume
// independently, so neither may use up the allowance of the other.
type allowanceKey struct {
	schema  string
	claimed bool
	code    userCode
}

// userCode is the code that runs for a command.
type userCode uint8

const (
	commandHandler userCode = iota
	sagaReaction
)

// mayHaveKilled reports whether code may have been running for e when a process died. Each call uses up some allowance.
func (d *Dispatcher) mayHaveKilled(e *entry, code userCode) bool {
	if !crash.Watched(d.conns) {
		return false
	}
	if e == nil { // the call settles a command
		return true
	}
	s := d.scheduler.Load()
	if !e.turn.claimed && s.sentSinceTakeover(e) {
		return false
	}
	return lease.Shared[crash.Allowance](d.conns, allowanceKey{d.schema, e.turn.claimed, code}).Take(d.conns, 1, s.mostUncommitted())
}

// mostUncommitted returns how many commands can start without a commit while they take no places; see
// [scheduler.schedule]. The dead process may have started more, and the deadly one is then closer after the next death.
func (s *scheduler) mostUncommitted() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return 2*s.resultRoom() + 2*s.cfg.Workers
}

// sentSinceTakeover reports whether no earlier leader has seen e.
func (s *scheduler) sentSinceTakeover(e *entry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leading != nil && e.position() > s.leading.horizon
}

// callHandler dispatches a command with [Dispatcher.callBus]. It returns [crash.ErrKilled] instead if the command keeps
// killing the process.
func (d *Dispatcher) callHandler(ctx context.Context, c bus.Command, e *entry, timeout time.Duration) (bus.Reply, error) {
	if d.mayHaveKilled(e, commandHandler) {
		end, err := crash.Notes{Pool: d.conns, Ref: d.ref(), Lease: d.cfg.Lease, Log: d.log}.Begin(ctx, crash.IDOf(c.ID[:]))
		if err != nil {
			return bus.Reply{}, err
		}
		defer end()
		if e != nil {
			e.noteAttempt(refusals.Possible)
		}
	}
	return d.callBus(ctx, c, e, timeout, d.dispatchWithKey)
}
