package main

import (
	"testing"
	"time"
)

func TestFarTimeIsShownAsAYear(t *testing.T) {
	now := time.Now()
	for at, want := range map[time.Time]string{now.Add(time.Hour): "in 1h", time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC): "in the year 9999"} {
		if due, age := formatDue(at, now), formatAge(at, now); due != want || age != want {
			t.Errorf("got %q and %q, want %q", due, age, want)
		}
	}
}
