package main

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/daybook-go/daybook/aggregate/admission"
	"github.com/daybook-go/daybook/eventstore"
)

type admissionCounter struct {
	eventstore.NopObserver
	mu sync.Mutex
	n  int
}

func (a *admissionCounter) ObserveAdmission(eventstore.AdmissionObservation) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.n++
}

// Each overload logs two lines, however many requests are rejected.
func TestOverloadLogsStartAndEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		text := newOutput()
		seen := &admissionCounter{}
		d := newOverloadLog(slog.New(slog.NewTextHandler(text, nil)), seen)
		defer d.close()
		wantLines := func(when string, want ...string) {
			t.Helper()
			synctest.Wait()
			lines := strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
			if text.String() == "" {
				lines = nil
			}
			if len(lines) != len(want) {
				t.Fatalf("%s: %d lines, want %d:\n%s", when, len(lines), len(want), text.String())
			}
			for i := range want {
				if !strings.Contains(lines[i], want[i]) {
					t.Errorf("%s: line %d is %s, want %s", when, i+1, lines[i], want[i])
				}
			}
		}
		rejected := eventstore.AdmissionObservation{Class: "normal", Queue: 64, Limit: 4, Err: &admission.OverloadedError{Reason: admission.QueueFull}}
		const (
			begins = `level=WARN msg="server overloaded; rejecting requests" reason="queue full" class=normal waiting=64 atOnce=4`
			ends   = `level=INFO msg="server no longer overloaded" sentAway=`
		)
		d.ObserveAdmission(eventstore.AdmissionObservation{})
		wantLines("before the overload")
		var flood sync.WaitGroup
		for range 20 {
			flood.Go(func() {
				for range 50 {
					d.ObserveAdmission(rejected)
					time.Sleep(time.Second)
				}
			})
		}
		time.Sleep(30 * time.Second)
		wantLines("during the overload", begins)
		flood.Wait()
		time.Sleep(overloadQuietPeriod - 1500*time.Millisecond)
		wantLines("within the quiet period", begins)
		time.Sleep(time.Second)
		wantLines("after the quiet period", begins, ends+"1000 within=49s")
		time.Sleep(time.Hour)
		wantLines("an hour later", begins, ends)
		d.ObserveAdmission(rejected)
		wantLines("during the second overload", begins, ends, begins)
		time.Sleep(overloadQuietPeriod)
		wantLines("after the second overload", begins, ends, begins, ends+"1 within=0s")
		d.ObserveAdmission(rejected)
		d.close()
		time.Sleep(2 * overloadQuietPeriod)
		d.ObserveAdmission(rejected)
		wantLines("after close", begins, ends, begins, ends, begins)
		if seen.n != 1004 {
			t.Errorf("forwarded %d observations, want 1004", seen.n)
		}
	})
}
