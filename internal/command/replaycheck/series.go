package replaycheck

import (
	"context"
	"maps"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

const (
	// A Series replays at each of its first eagerChecks calls. After that, a history is replayed when it has an event of
	// a new type, or when the calls have grown by a quarter. A long scenario thus takes linear time.
	eagerChecks = 100
	// spareOfStep is spareTime for one step of a scenario.
	spareOfStep = 2 * time.Millisecond
)

// Series verifies the histories of a scenario after each step, while the test's variables still have their values. It
// returns at most one fault for each subject. The zero value is ready for use.
type Series struct {
	faulty        map[Subject]bool
	sources       readings
	postponed     map[Subject][]History // see Finish
	clock         clockWatch
	types         map[string]bool
	events        int // the length of the log at the last call
	calls, latest int // latest is the last call that has replayed
}

// Verify is like the function [Verify]. log has all events of the scenario so far. histories is called only
// if a replay is due.
func (s *Series) Verify(log []eventstore.RecordedEvent, histories func() []History) []Fault {
	s.setUp()
	known := len(s.types)
	for _, e := range log[s.events:] {
		s.types[e.Type] = true
	}
	s.events = len(log)
	s.calls++
	if s.calls > eagerChecks && len(s.types) == known && s.calls < s.latest+s.latest/4 {
		return nil
	}
	s.latest = s.calls
	var now []History
	later := map[Subject][]History{}
	for _, h := range histories() {
		if s.sources.of(h.Function).records {
			later[h.Subject] = append(later[h.Subject], h)
		} else {
			now = append(now, h)
		}
	}
	maps.Copy(s.postponed, later)
	return s.verify(context.Background(), spareOfStep, now)
}

// Finish verifies the folds that record their calls. Call it when the test has ended, so that it sees no further calls.
func (s *Series) Finish() (faults []Fault) {
	for _, histories := range s.postponed {
		faults = append(faults, s.verify(context.Background(), spareTime, histories)...)
	}
	return faults
}

func (s *Series) setUp() {
	if s.faulty != nil {
		return
	}
	s.faulty = map[Subject]bool{}
	s.sources = readings{}
	s.postponed = map[Subject][]History{}
	s.types = map[string]bool{}
}
