package pgstore

import (
	"testing"
	"time"
)

func TestOnlyALastingShortageOfTurnsIsReported(t *testing.T) {
	t.Parallel()
	for pause, want := range map[time.Duration]int{time.Second: 3, 10 * time.Second: 0} {
		var s turnShortage
		start, reports := time.Now(), 0
		for elapsed := time.Duration(0); elapsed < 3*time.Hour; elapsed += pause {
			if s.note(start.Add(elapsed)) {
				reports++
			}
		}
		if reports != want {
			t.Errorf("a refusal every %s for three hours is reported %d times, want %d", pause, reports, want)
		}
	}
}
