package timers

import (
	"testing"
	"time"
)

func TestOnlyNearTimersNeedAWakeUp(t *testing.T) {
	t.Parallel()
	r := Runner{cfg: Config{}.withDefaults()}
	for due, want := range map[time.Duration]bool{-time.Hour: true, 0: true, 2 * time.Second: true, 3 * time.Second: false} {
		if got := r.NeedsWake(due); got != want {
			t.Errorf("NeedsWake(%v) = %v", due, got)
		}
	}
	if r.cfg.Clock = time.Now; !r.NeedsWake(time.Hour) {
		t.Error("NeedsWake with Config.Clock = false, want true")
	}
}
