package versions

import (
	"testing"
	"time"
)

func TestAbandonedCountsOnlyObservedAbsence(t *testing.T) {
	s, now := Switcher{Lease: 4 * time.Second}, time.Now()
	for _, step := range []struct {
		name    string
		seconds time.Duration
		active  Build
		want    bool
	}{
		{"first poll", 0, Build{}, false},
		{"absent for less than a lease", 3, Build{}, false},
		{"restarted", 3, Build{Live: true}, false},
		{"after a database outage", 60, Build{}, false},
		{"paused", 4, Build{State: "paused"}, false},
		{"absent for a lease", 4, Build{}, true},
	} {
		now = now.Add(step.seconds * time.Second)
		if got := s.abandoned(step.active, now); got != step.want {
			t.Errorf("%s: got %t, want %t", step.name, got, step.want)
		}
	}
}
