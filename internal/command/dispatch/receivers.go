package dispatch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/dispatch/fair"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/crash"
)

// keysPause is how long commands with personal data get no receiver after their keys were unavailable. Otherwise the
// reading of all commands would wait for the keys.
const keysPause = 30 * time.Second

// naming is the state with which a scheduler finds the receivers of commands. It needs no lock.
type naming struct {
	keysFailedAt atomic.Pointer[time.Time]
	panicked     sync.Map // has the types for which a panic was logged
}

// findReceivers sets the declared receivers of commands. That runs upcasters and other user code, so it needs a crash note
// if the commands were taken over from another process.
func (d *Dispatcher) findReceivers(ctx context.Context, entries []*entry, takenOver bool) {
	var tasks []crash.ID
	if takenOver && crash.Watched(d.conns) {
		for _, e := range entries {
			if inner.Of(d.bus).RouteInfo(e.command.Type).Destination != nil {
				tasks = append(tasks, crash.IDOf(fmt.Append(nil, "receiver ", e.event.ID)))
			}
		}
	}
	if len(tasks) > 0 {
		end, ok := crash.Notes{Pool: d.conns, Ref: d.ref(), Log: d.log}.BeginOptional(ctx, tasks...)
		if !ok {
			d.log.Warn("the process has died twice while finding the receivers of some commands, so they share the circuit breaker of their type: "+
				"fix the function of bus.Receiver or the upcasters", "commands", len(tasks))
			return
		}
		defer end()
	}
	for _, e := range entries {
		e.address.Declared = d.declaredReceiver(e)
	}
}

// declaredReceiver returns the receiver that the type of a command names, or 0. A command that cannot be decoded has
// none, and its worker reports the error.
func (d *Dispatcher) declaredReceiver(e *entry) queue.Receiver {
	c := e.command
	to := inner.Of(d.bus).RouteInfo(c.Type).Destination
	if to == nil || e.decodeErr != nil {
		return 0
	}
	n := &d.scheduler.Load().naming
	if at := n.keysFailedAt.Load(); at != nil && time.Since(*at) < keysPause && personal.IsEnvelope(c.Data) {
		return 0
	}
	defer func() {
		value := recover()
		if value == nil {
			return
		}
		if _, logged := n.panicked.LoadOrStore(c.Type, true); !logged {
			d.log.Warn("finding the receiver of a command panicked, so it shares the circuit breaker of its type: fix the function of bus.Receiver",
				"type", c.Type, "id", c.ID, "panic", fmt.Sprintf("%T", value))
		}
	}()
	var name string
	payload, err := to.Decode(c.ContentType, c.Data)
	if err == nil {
		name, err = to.Name(c.Target, payload)
	}
	if errors.Is(err, personal.ErrUnavailable) {
		n.keysFailedAt.Store(new(time.Now()))
	}
	return e.lane().Receiver(name)
}

// countFailure counts a failed attempt against its receiver, or else its lane. It reports whether they admit another
// attempt on the same worker.
func (s *scheduler) countFailure(e *entry) bool {
	lane := e.turn.lane
	s.mu.Lock()
	e.turn.ticket.Failed = true
	if e.receiver == nil {
		lane.NoteFailedKey(e.event.PartitionKey)
		s.mu.Unlock()
		return s.recordFailure(e)
	}
	defer s.mu.Unlock()
	failure := s.board.Fail(lane, e.receiver, e.event.PartitionKey, e.retry.failures == 0)
	if failure.Opened {
		s.log.Warn("commands for one receiver keep failing, so they are set aside until a probe succeeds; other receivers are served",
			append(laneAttributes(lane.Lane), "id", e.command.ID)...)
	}
	if failure.LaneOpened {
		s.log.Warn("commands for many receivers keep failing, so the circuit breaker of their type has opened: one is tried per second until one succeeds",
			laneAttributes(lane.Lane)...)
	}
	s.protectionChanged(lane)
	return failure.AdmitsRetry && !e.turn.ticket.HasCeiling() && !s.board.Paused[lane.Type]
}

// The methods below need mu.

// setAside moves a chain to the table, where it waits for the receiver of its first command.
func (s *scheduler) setAside(c *chain, ticket fair.Ticket[*chain]) {
	e := c.entries[0]
	if !e.claimed() && !s.mayStart(e) { // the next leader reads it again
		return
	}
	e.aside = ticket.Aside
	e.tried = true
	s.evict(c)
}

// nextProbes returns the recalls for a commit of some commands. They keep one command of each receiver due soon, even if
// this process stops.
func (s *scheduler) nextProbes(finished, leaving []*entry) (recalls []queue.Recall) {
	var receivers []queue.Receiver
	for _, e := range slices.Concat(finished, leaving) {
		if e.address.AsideFor != 0 && (e.tried || e.result != nil) {
			receivers = append(receivers, e.address.AsideFor)
		}
		if e.aside > 0 {
			receivers = append(receivers, e.receiver.ID)
		}
	}
	slices.Sort(receivers)
	for _, id := range slices.Compact(receivers) {
		recalls = append(recalls, queue.Recall{Receiver: id, Commands: 1, Within: s.board.ProbeInterval()})
	}
	return recalls
}

// takeRecalls returns the recalls that finished turns have earned. It keeps those that would miss commands which the
// leader has not stored yet.
func (s *scheduler) takeRecalls() []queue.Recall {
	if !s.board.OwesRecalls() {
		return nil
	}
	unstored := map[queue.Receiver]bool{}
	for _, e := range s.leaving {
		if e.aside > 0 && !e.claimed() {
			unstored[e.receiver.ID] = true
		}
	}
	return s.board.TakeRecalls(unstored)
}
