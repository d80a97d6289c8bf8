package consumer

import (
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// errUnavailable is the error that testIsolator classifies as an outage.
var errUnavailable = errors.New("unavailable")

func testIsolator(onFailure OnFailure) isolator {
	return newIsolator(onFailure, func(err error) eventstore.FailureKind {
		if errors.Is(err, errUnavailable) {
			return eventstore.Environment
		}
		return eventstore.Transient
	})
}

// numberedEvents returns events at the positions 1 to n.
func numberedEvents(n int) []eventstore.RecordedEvent {
	events := make([]eventstore.RecordedEvent, n)
	for i := range events {
		events[i].Position = eventstore.PositionAt(int64(i + 1))
	}
	return events
}

// describe lists the fields of s that are not zero.
func (s *isolator) describe() string {
	var parts []string
	add := func(set bool, format string, args ...any) {
		if set {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(s.suspect.attempts > 0, "suspect %d failed %d", s.suspect.position.Ordinal(), s.suspect.attempts)
	add(s.singles > 0, "singles %d", s.singles)
	add(s.savepointBatches > 0, "savepoints %d", s.savepointBatches)
	for at := range s.culprits {
		add(true, "culprit %d", at.Ordinal())
	}
	for _, at := range s.drainSingly {
		add(true, "singly through %d", at.Ordinal())
	}
	return strings.Join(parts, ", ")
}

func TestIsolatorAfterBatchFailure(t *testing.T) {
	t.Parallel()
	const outage = eventstore.Environment
	all := outcome{done: 200, ran: 200}
	for name, c := range map[string]struct {
		onFailure  OnFailure
		savepoints int
		failed     failedError
		outcome    outcome
		want       decision
		state      string
	}{
		"outage at the first event": {failed: failedError{kind: outage}, outcome: all, want: decision{action: awaitDependency}},
		"outage at a later event":   {failed: failedError{index: 7, kind: outage}, outcome: all, want: decision{size: 7}},
		"outage with savepoints": {
			savepoints: 1, failed: failedError{index: 7, kind: outage}, want: decision{action: awaitDependency, index: 7}, state: "savepoints 1",
		},
		"known event":   {failed: failedError{index: 7}, outcome: all, want: decision{size: 200}, state: "savepoints 3, culprit 8"},
		"unknown event": {failed: failedError{index: -1}, outcome: all, want: decision{size: 200}, state: "savepoints 3"},
		"timeout":       {failed: failedError{index: -1, timedOut: true}, outcome: all, want: decision{size: 200}, state: "savepoints 5"},
		"commit of several events": {
			savepoints: 1, failed: failedError{index: -1}, outcome: outcome{done: 10, ran: 2}, want: decision{size: 5}, state: "savepoints 3",
		},
		"commit of one event": {
			savepoints: 1, failed: failedError{index: -1}, outcome: outcome{done: 5, ran: 1, lastRan: 3},
			want: decision{size: 200}, state: "savepoints 3, culprit 4",
		},
		"commit of one event in an outage": {
			savepoints: 1, failed: failedError{index: -1, err: errUnavailable}, outcome: outcome{done: 5, ran: 1, lastRan: 3},
			want: decision{action: awaitDependency, index: 3}, state: "savepoints 3",
		},
		"commit of skipped events": {
			savepoints: 1, failed: failedError{index: -1}, outcome: outcome{done: 5}, want: decision{action: abort}, state: "savepoints 3",
		},
		"stop: known event": {
			onFailure: StopConsumer, failed: failedError{index: 7}, outcome: all,
			want: decision{action: retrySuspect, size: 7, index: 7}, state: "suspect 8 failed 1",
		},
		"stop: unknown event": {onFailure: StopConsumer, failed: failedError{index: -1}, outcome: all, want: decision{size: 100}},
		"stop: only event": {
			onFailure: StopConsumer, failed: failedError{index: -1}, outcome: outcome{done: 1, ran: 1},
			want: decision{action: retrySuspect, size: 1}, state: "suspect 1 failed 1",
		},
		"stop: timeout": {
			onFailure: StopConsumer, failed: failedError{index: -1, timedOut: true}, outcome: all, want: decision{size: 1}, state: "singles 200",
		},
	} {
		s := testIsolator(c.onFailure)
		s.savepointBatches = c.savepoints
		if got := s.afterBatchFailure(numberedEvents(200), &c.failed, c.outcome); got != c.want || s.describe() != c.state {
			t.Errorf("%s: got %+v and %q, want %+v and %q", name, got, s.describe(), c.want, c.state)
		}
	}
}

func TestIsolatorAfterDrainFailure(t *testing.T) {
	t.Parallel()
	const outage = eventstore.Environment
	for name, c := range map[string]struct {
		events int
		failed failedError
		want   decision
		state  string
	}{
		"first event":               {10, failedError{}, decision{action: makeDeadLetter}, ""},
		"later event":               {10, failedError{index: 4}, decision{size: 4}, "culprit 5"},
		"outage at the first event": {10, failedError{kind: outage}, decision{action: awaitDependency}, ""},
		"outage at a later event":   {10, failedError{index: 4, kind: outage}, decision{size: 4}, ""},
		"unknown event":             {10, failedError{index: -1}, decision{size: 5}, ""},
		"timeout":                   {10, failedError{index: -1, timedOut: true}, decision{size: 1}, "singly through 10"},
		"only event":                {1, failedError{index: -1}, decision{action: makeDeadLetter}, ""},
		"only event in an outage":   {1, failedError{index: -1, err: errUnavailable}, decision{action: awaitDependency}, ""},
	} {
		s := testIsolator(BlockKey)
		if got := s.afterDrainFailure(parking.Key{}, numberedEvents(c.events), &c.failed); got != c.want || s.describe() != c.state {
			t.Errorf("%s: got %+v and %q, want %+v and %q", name, got, s.describe(), c.want, c.state)
		}
	}
}

func TestIsolatorReturnsToFullBatches(t *testing.T) {
	t.Parallel()
	events := numberedEvents(200)
	check := func(name string, got, want int) {
		t.Helper()
		if got != want {
			t.Errorf("%s: got %d events, want %d", name, got, want)
		}
	}

	s := testIsolator(StopConsumer)
	s.afterBatchFailure(events, &failedError{index: 3}, outcome{done: 200})
	s.noteCommitted(events[:3])
	check("at the suspect", s.batchSize(events[3:], 197), 1)
	s.noteCommitted(events[3:4])
	check("after the suspect", s.batchSize(events[4:], 196), 196)

	s = testIsolator(BlockKey)
	s.afterBatchFailure(events, &failedError{index: 3}, outcome{done: 200})
	s.noteSavepointsCommitted([]parking.Failure{{Message: events[3]}})
	for range cleanBatches {
		check("with savepoints", s.batchSize(events, 200), maxSavepoints)
		s.noteSavepointsCommitted(nil)
	}
	check("after clean batches", s.batchSize(events, 200), 200)

	s.afterDrainFailure(parking.Key{}, events[:10], &failedError{index: -1, timedOut: true})
	check("in the page that timed out", s.drainSize(parking.Key{}, events[9:]), 1)
	check("after that page", s.drainSize(parking.Key{}, events[10:]), 190)
	if state := s.describe(); state != "" {
		t.Errorf("got state %q, want none", state)
	}
}

// A panic has the same origin in a first attempt and in a retry only if workerFrame names the worker's type.
func TestWorkerFrameNamesTerm(t *testing.T) {
	t.Parallel()
	name := runtime.FuncForPC(reflect.ValueOf((*term).prepare).Pointer()).Name()
	if !strings.Contains(name, workerFrame) {
		t.Errorf("got frame %q, want it to contain %q", name, workerFrame)
	}
}
