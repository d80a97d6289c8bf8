package replaycheck

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// MaxEvents is the number of recent events that an App replays.
	MaxEvents = 2000
	// A Checker keeps the events of the latest reads of each boundary, up to a number of bytes for each read.
	maxReads     = 16
	maxReadBytes = 256 << 10
)

// Source is an observer that can ask for commands to be checked.
type Source interface {
	// ReplayChecker returns nil if they are not checked.
	ReplayChecker() *Checker
}

// Of returns the checker of a [Source], or nil.
func Of(source any) *Checker {
	if s, ok := source.(Source); ok {
		return s.ReplayChecker()
	}
	return nil
}

// Checker collects the folds that the commands of one store use, and their faults. It is safe for concurrent use.
type Checker struct {
	report func(Fault)

	mu         sync.Mutex
	aggregates map[string]Fold // by category
	reads      map[Subject][]History
	faults     []Fault
}

// NewChecker returns a checker that calls report, which may be nil, once for each code and subject.
func NewChecker(report func(Fault)) *Checker {
	return &Checker{report: report, aggregates: map[string]Fold{}, reads: map[Subject][]History{}}
}

// Report records a fault, unless it is nil or known.
func (c *Checker) Report(fault *Fault) {
	if fault == nil {
		return
	}
	c.mu.Lock()
	known := slices.ContainsFunc(c.faults, func(f Fault) bool { return f.Finding.ID() == fault.Finding.ID() })
	if !known {
		c.faults = append(c.faults, *fault)
	}
	c.mu.Unlock()
	if !known && c.report != nil {
		c.report(*fault)
	}
}

// Faults returns the faults so far, in the order in which they were found.
func (c *Checker) Faults() []Fault {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.faults)
}

// NoteAggregate records the fold of the category that its subject names.
func (c *Checker) NoteAggregate(f Fold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.aggregates[f.Subject.Name] = f
}

// Read collects the first events of one read of a boundary. A nil Read collects nothing.
type Read struct {
	events []eventstore.RecordedEvent
	bytes  int
}

// Add appends a copy of e, unless the read is full.
func (r *Read) Add(e eventstore.RecordedEvent) {
	if r == nil {
		return
	}
	r.bytes += len(e.Data)
	if r.bytes <= maxReadBytes && len(r.events) < MaxEvents {
		e.Data = slices.Clone(e.Data)
		r.events = append(r.events, e)
	}
}

// NoteRead keeps a read of a boundary for the next call of Histories.
func (c *Checker) NoteRead(f Fold, r *Read) {
	if len(r.events) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	reads := append(c.reads[f.Subject], History{Fold: f, Events: r.events})
	c.reads[f.Subject] = slices.Delete(reads, 0, max(len(reads)-maxReads, 0))
}

// Histories returns what there is to verify: the reads since the last call, and the events of log for the known aggregates
// and for views. It omits a stream that begins before log does, because no fold would meet such a history.
func (c *Checker) Histories(log []eventstore.RecordedEvent, views ...Fold) (all []History) {
	streams := map[eventstore.StreamID][]eventstore.RecordedEvent{}
	var whole []eventstore.RecordedEvent
	for _, e := range log {
		if int(e.Version) == len(streams[e.Stream])+1 {
			streams[e.Stream] = append(streams[e.Stream], e)
			whole = append(whole, e)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range whole {
		if f, known := c.aggregates[e.Stream.Category]; known && e.Version == 1 {
			all = append(all, History{Fold: f, Events: streams[e.Stream]})
		}
	}
	for _, s := range slices.SortedFunc(maps.Keys(c.reads), func(a, b Subject) int { return cmp.Compare(a.Name, b.Name) }) {
		all = append(all, c.reads[s]...)
	}
	clear(c.reads)
	for _, f := range views {
		all = append(all, History{Fold: f, Events: whole})
	}
	return all
}
