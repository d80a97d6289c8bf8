package backoff

import (
	"context"
	"testing"
	"time"
)

func TestDelaysDoubleUpToMax(t *testing.T) {
	e := Exponential{Min: 100, Max: 500}
	for range 100 {
		for _, limit := range []time.Duration{100, 200, 400, 500, 500} {
			if d := e.Next(); d < limit/2 || d > limit {
				t.Fatalf("delay %v, want %v to %v", d, limit/2, limit)
			}
		}
		e.Reset()
	}
}

func TestSleepReportsCancellation(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	wake := make(chan struct{})
	close(wake)
	if !Sleep(ctx, 0) || !SleepOrWake(ctx, time.Hour, wake) {
		t.Error("sleep with a live context: got false, want true")
	}
	cancel()
	if Sleep(ctx, time.Hour) || Sleep(ctx, 0) {
		t.Error("sleep with a cancelled context: got true, want false")
	}
}
