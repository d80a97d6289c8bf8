package consumer

import (
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

const (
	// maxSavepoints limits the events of a transaction with savepoints. A session with more than 64 subtransactions
	// overflows PostgreSQL's cache of them, which slows down all other sessions. Only a larger append exceeds it.
	maxSavepoints = 50
	// cleanBatches is the number of transactions without a failure after which savepoints are dropped again.
	cleanBatches = 3
)

// isolator finds the event that made a transaction fail, by choosing the size of the next transactions and whether they
// use savepoints. It does no I/O.
//
// With [KeepWhole] and [BlockKey], the worker switches to a savepoint per event. With [StopConsumer], and while a key drains, it halves
// the batch instead. After a timeout it then tries one event at a time, because each halving would cost another
// timeout.
type isolator struct {
	onFailure OnFailure
	kindOf    func(error) eventstore.FailureKind

	singles int // number of events that must still be tried one at a time

	// With StopConsumer.
	suspect suspect

	// With BlockKey.
	savepointBatches int // number of transactions that must still use savepoints

	culprits    map[eventstore.Position]*failedError // failed events that become dead letters without another run
	drainSingly map[parking.Key]eventstore.Position  // a key's queue is tried one event at a time up to this position
}

// suspect is the failed event that a consumer with [StopConsumer] is retrying. It is zero if there is none.
type suspect struct {
	position eventstore.Position
	attempts int
	err      error
}

func (s suspect) is(e eventstore.RecordedEvent) bool {
	return s.attempts > 0 && s.position == e.Position
}

// decision is the response to a failed transaction.
type decision struct {
	action action
	size   int // how many events to try next
	index  int // of the event that the action concerns
}

type action uint8

const (
	tryAgain        action = iota
	retrySuspect           // tryAgain, after reporting the event's failure and backing off
	awaitDependency        // end the term; the event needs an unavailable dependency
	makeDeadLetter         // the event becomes its key's dead letter
	abort                  // end the term; no event is at fault
)

func newIsolator(onFailure OnFailure, kindOf func(error) eventstore.FailureKind) isolator {
	return isolator{
		onFailure: onFailure, kindOf: kindOf,
		culprits: map[eventstore.Position]*failedError{}, drainSingly: map[parking.Key]eventstore.Position{},
	}
}

func (s *isolator) usesSavepoints() bool { return s.savepointBatches > 0 }

// batchSize returns how many of the first n events the next transaction may try.
func (s *isolator) batchSize(events []eventstore.RecordedEvent, n int) int {
	switch {
	case len(events) > 0 && (s.singles > 0 || s.suspect.is(events[0])):
		return 1
	case s.usesSavepoints():
		return min(n, maxSavepoints)
	}
	return n
}

// noteCommitted records that events are committed, and reports whether the suspect was among them.
func (s *isolator) noteCommitted(events []eventstore.RecordedEvent) bool {
	s.singles = max(s.singles-len(events), 0)
	if s.suspect.attempts == 0 || !slices.ContainsFunc(events, s.suspect.is) {
		return false
	}
	s.suspect = suspect{}
	return true
}

// noteSavepointsCommitted records a committed transaction with savepoints, and the dead letters that it has created.
func (s *isolator) noteSavepointsCommitted(failures []parking.Failure) {
	s.savepointBatches--
	for _, f := range failures {
		s.savepointBatches = max(s.savepointBatches, cleanBatches)
		delete(s.culprits, f.Message.Position)
	}
}

// afterBatchFailure chooses the step after a failed transaction for the first o.done of events.
func (s *isolator) afterBatchFailure(events []eventstore.RecordedEvent, failed *failedError, o outcome) decision {
	at, hadSavepoints := failed.index, s.usesSavepoints()
	switch {
	case at >= 0 && failed.kind == eventstore.Environment:
		if at == 0 || hadSavepoints {
			return decision{action: awaitDependency, index: at}
		}
		return decision{size: at} // commit the events before it first
	case s.onFailure == StopConsumer:
		return s.findSuspect(events, failed, o.done)
	}
	s.savepointBatches = max(s.savepointBatches, cleanBatches)
	if failed.timedOut && !hadSavepoints { // give each event of the batch its own timeout
		s.savepointBatches = max(s.savepointBatches, o.done/maxSavepoints+1)
	}
	switch {
	case at >= 0:
		s.culprits[events[at].Position] = failed
	case !hadSavepoints: // the savepoints will show the event
	case o.ran > 1: // the commit itself has failed
		return decision{size: o.done / 2}
	case o.ran == 0:
		return decision{action: abort}
	case s.attribute(failed) == eventstore.Environment:
		return decision{action: awaitDependency, index: o.lastRan}
	default:
		s.culprits[events[o.lastRan].Position] = failed
	}
	return decision{size: len(events)}
}

// findSuspect narrows a failure of the first n events down to one event, and counts that event's attempt.
func (s *isolator) findSuspect(events []eventstore.RecordedEvent, failed *failedError, n int) decision {
	switch {
	case failed.index < 0 && failed.timedOut:
		s.singles = n
		return decision{size: 1}
	case failed.index < 0 && n > 1:
		return decision{size: n / 2}
	}
	at := max(failed.index, 0)
	if !s.suspect.is(events[at]) {
		s.suspect = suspect{position: events[at].Position}
	}
	s.suspect.attempts++
	s.suspect.err = failed.err
	return decision{action: retrySuspect, size: max(at, 1), index: at}
}

// drainSize returns how many of a key's queued events the next transaction may try.
func (s *isolator) drainSize(key parking.Key, events []eventstore.RecordedEvent) int {
	if through, ok := s.drainSingly[key]; ok && len(events) > 0 {
		if !events[0].Position.After(through) {
			return 1
		}
		delete(s.drainSingly, key)
	}
	return len(events)
}

// afterDrainFailure chooses the step after a failed transaction for a key's queued events. The returned action always
// concerns the first event.
func (s *isolator) afterDrainFailure(key parking.Key, events []eventstore.RecordedEvent, failed *failedError) decision {
	switch n, outage := len(events), failed.kind == eventstore.Environment; {
	case failed.index > 0: // commit the events before it first
		if !outage {
			s.culprits[events[failed.index].Position] = failed
		}
		return decision{size: failed.index}
	case outage:
		return decision{action: awaitDependency}
	case failed.index < 0 && n > 1 && failed.timedOut:
		s.drainSingly[key] = events[n-1].Position
		return decision{size: 1}
	case failed.index < 0 && n > 1:
		return decision{size: n / 2}
	case s.attribute(failed) == eventstore.Environment:
		return decision{action: awaitDependency}
	}
	return decision{action: makeDeadLetter}
}

// noteDrainStopped records that a queued event becomes a dead letter.
func (s *isolator) noteDrainStopped(key parking.Key, at eventstore.Position, failed *failedError) {
	delete(s.culprits, at)
	if failed.timedOut { // the slow event is found
		delete(s.drainSingly, key)
	}
}

// attribute charges the failure of a transaction to its only event, and returns the failure's kind.
func (s *isolator) attribute(f *failedError) eventstore.FailureKind {
	if f.index < 0 {
		f.index, f.kind = 0, s.kindOf(f.err)
	}
	return f.kind
}
