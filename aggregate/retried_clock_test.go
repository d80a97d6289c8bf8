package aggregate

import (
	"testing"
	"time"
)

func TestRetriedEventMayDifferOnlyByTheClock(t *testing.T) {
	type event struct {
		Steps  map[string]time.Time
		Notes  map[time.Time]string
		Window [1]time.Time
		Tags   []string
		secret int
	}
	at := func(t time.Time, note string, tags []string) event {
		return event{map[string]time.Time{"paid": t}, map[time.Time]string{t: note}, [1]time.Time{t}, tags, 1}
	}
	now := time.Now()
	stored := at(now.Add(-time.Hour), "paid", nil)
	for name, c := range map[string]struct {
		pending event
		want    bool
	}{
		"equal":          {stored, true},
		"from the clock": {at(now, "paid", nil), true},
		"an empty list":  {at(now, "paid", []string{}), true},
		"another time":   {at(now.Add(-time.Minute), "paid", nil), false},
		"another value":  {at(now, "refunded", nil), false},
	} {
		if got := equalButForClock(stored, c.pending, now); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
