package overview

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestShortInterruptionsNeedNoAttention(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		limit time.Duration
		after func(time.Duration) Reading
		want  Severity
	}{
		"restart": {30 * time.Second, func(d time.Duration) Reading {
			return Reading{Consumers: []Consumer{{State: NoWorker, NoWorkerFor: d}}}
		}, Critical},
		"rolling deployment": {30 * time.Second, func(d time.Duration) Reading {
			return Reading{Consumers: []Consumer{{State: NoWorker, NoWorkerFor: d, Reason: "waiting for a process with newer code"}}}
		}, Critical},
		"migration before its deployment": {10 * time.Minute, func(d time.Duration) Reading {
			return Reading{Consumers: []Consumer{{State: Waiting, NoWorkerFor: d}}}
		}, Warning},
		"burst": {time.Minute, func(d time.Duration) Reading {
			return Reading{Consumers: []Consumer{{State: Running, Lag: Backlog{Age: d}}}}
		}, Warning},
		"crash loop": {time.Minute, func(d time.Duration) Reading {
			return Reading{Consumers: []Consumer{{State: NoWorker, NoWorkerFor: time.Second, Lag: Backlog{Age: d}}}}
		}, Warning},
		"slow append": {30 * time.Second, func(d time.Duration) Reading { return Reading{Log: Log{Blocker: &Blocker{}, Stall: d}} }, Critical},
		"blocked append": {30 * time.Second, func(d time.Duration) Reading {
			return Reading{Log: Log{Blocker: &Blocker{}, Stall: d, blocksAppends: true}}
		}, Critical},
		"erasure": {10 * time.Minute, func(d time.Duration) Reading { return Reading{Erasures: Backlog{Count: 1, Age: d}} }, Warning},
	} {
		for d, want := range map[time.Duration]Severity{c.limit - 1: OK, c.limit: c.want} {
			r := c.after(d)
			r.diagnose()
			if got, text := r.Headline(); got != want {
				t.Errorf("%s after %v: %s %q, want %s", name, d, got, text, want)
			}
		}
	}
}

func TestLaggingReplicationSlot(t *testing.T) {
	t.Parallel()
	r := Reading{Log: Log{Slots: []Slot{{Name: "search", Bytes: 5 << 29}}}}
	r.diagnose()
	if _, got := r.Headline(); got != `Replication slot "search" retains 2.5 GB of write-ahead log.` {
		t.Errorf("got headline %q, want the slot and its size", got)
	}
}

func TestFailedScheduleRemedyMentionsRemoval(t *testing.T) {
	t.Parallel()
	r := Reading{Schedules: Schedules{Failed: 1}}
	r.diagnose()
	if got := r.Problems[0].Remedy; !strings.Contains(got, "Fix the job") || !strings.Contains(got, "If you removed the job") {
		t.Errorf("got remedy %q, want advice for both a broken and a removed job", got)
	}
}

func TestWorkersMissingForLessThanASecond(t *testing.T) {
	t.Parallel()
	r := Reading{Consumers: []Consumer{{Name: "a", State: NoWorker}, {Name: "b", State: NoWorker}}}
	r.checkWorkers()
	if got, want := fmt.Sprint(r.Problems), "2 consumers have no worker (a, b)."; !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAgeOfAHungHandlerIncludesItsCall(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]Severity{
		"handler still runs: it ignores the end of its context, which came after 30s (Config.Timeout)": Warning,
		"handler was not done after 1m0s (Config.Timeout): context deadline exceeded":                  Warning,
		"handler was not done after 1s (Config.Timeout): context deadline exceeded":                    OK,
		"connection refused": OK,
	} {
		r := Reading{Consumers: []Consumer{{State: Running, Retrying: 1, retryingFor: time.Second}}}
		r.Consumers[0].failure.text = text
		r.diagnose()
		if got, _ := r.Headline(); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
