package window

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func zoneNamed(t *testing.T, name string) *time.Location {
	zone, err := time.LoadLocation(name)
	livetest.Check(t, err)
	return zone
}

func TestAlignedBounds(t *testing.T) {
	const layout, h = "2006-01-02 15:04", time.Hour
	berlin, lordHowe := zoneNamed(t, "Europe/Berlin"), zoneNamed(t, "Australia/Lord_Howe")
	for _, c := range []struct {
		windows Windows
		start   string // in UTC
		length  time.Duration
	}{
		{Weeks(time.UTC), "2024-01-01 00:00", 168 * h}, // a Monday
		{Weeks(time.UTC), "1970-01-01 00:00", 96 * h},
		{Weeks(berlin), "2024-03-24 23:00", 167 * h},
		{Weeks(berlin).Offset(-24 * h), "2024-10-26 22:00", 169 * h},
		{Tumbling(oneWeek).Offset(0), "2024-01-04 00:00", 168 * h}, // a Thursday, as in stored rows
		{Tumbling(oneWeek).Offset(96 * h), "2024-01-01 00:00", 168 * h},
		{Tumbling(h).Offset(-15 * time.Minute), "2024-01-01 00:45", h},
		{Tumbling(h).Offset(15 * time.Minute), "1970-01-01 00:00", h / 4},
		{Tumbling(h).In(zoneNamed(t, "Asia/Kathmandu")), "2024-01-01 00:15", h},
		{Tumbling(h).In(berlin), "2024-10-27 00:00", h}, // 02:00 occurs twice
		{Tumbling(h).In(berlin), "2024-10-27 01:00", h},
		{Tumbling(h).In(lordHowe), "2024-04-06 14:00", 3 * h / 2}, // clocks change by half an hour
		{Tumbling(6 * h).In(berlin), "2024-03-30 23:00", 5 * h},
		{Tumbling(6 * h).In(berlin), "2024-10-26 22:00", 7 * h},
		{Days(berlin).Offset(6 * h), "2024-03-30 05:00", 23 * h},
		{Days(berlin).Offset(5 * h / 2), "2024-03-31 01:00", 47 * h / 2}, // no 02:30
		{Days(berlin).Offset(5 * h / 2), "2024-10-27 00:30", 25 * h},     // two of them
		{Months(berlin).Offset(14 * oneDay), "2024-02-14 23:00", 29 * oneDay},
	} {
		start, err := time.Parse(layout, c.start)
		livetest.Check(t, err)
		livetest.Check(t, c.windows.validate())
		want := []span{{start.UnixMicro(), start.Add(c.length).UnixMicro()}}
		for at := want[0].start; at <= want[0].end; at += (15 * time.Minute).Microseconds() {
			if got := c.windows.assign(nil, min(at, want[0].end-1)); !slices.Equal(got, want) {
				t.Fatalf("%s at %v: %v, want %v", c.windows.shape(), timeAt(at), got, want)
			}
		}
	}
}

// Around a change of clocks, every time is in a window, and in exactly those windows that contain it.
func TestAlignedWindowsAgreeAcrossClockChanges(t *testing.T) {
	const m = time.Minute
	for name, changes := range map[string][]string{
		"Europe/Berlin": {"2024-03-31", "2024-10-27"}, "Australia/Lord_Howe": {"2024-04-06", "2024-10-05"},
		"Antarctica/Troll": {"2024-03-31", "2024-10-27"}, "Pacific/Apia": {"2011-12-30"},
	} {
		zone := zoneNamed(t, name)
		for _, w := range []Windows{Tumbling(25 * m), Tumbling(90 * m), Sliding(70*m, 60*m), Sliding(100*m, 70*m), Sliding(2*oneDay, oneDay)} {
			w = w.In(zone).Offset(10 * m)
			for _, date := range changes {
				day, err := time.Parse(time.DateOnly, date)
				livetest.Check(t, err)
				assigned, ends := map[int64][]span{}, map[int64]int64{}
				for at := day.Add(-time.Hour); at.Before(day.Add(20 * time.Hour)); at = at.Add(5 * m) {
					assigned[at.UnixMicro()] = w.assign(nil, at.UnixMicro())
					for _, s := range assigned[at.UnixMicro()] {
						ends[s.start] = s.end
					}
				}
				for at, got := range assigned {
					var want []span
					for start, end := range ends {
						if start <= at && at < end {
							want = append(want, span{start, end})
						}
					}
					slices.SortFunc(want, func(a, b span) int { return int(a.start - b.start) })
					if len(got) == 0 || !slices.Equal(got, want) {
						t.Fatalf("%s at %v: %v, want %v", w.shape(), timeAt(at), got, want)
					}
				}
			}
		}
	}
}

// A changed shape makes Install ask for a new version.
func TestAlignmentIsPartOfTheShape(t *testing.T) {
	for want, w := range map[string]Windows{
		"tumbling 168h0m0s":                       Tumbling(oneWeek).Offset(0),
		"tumbling 168h0m0s offset 96h0m0s":        Tumbling(oneWeek).Offset(firstMonday),
		"weeks UTC +00:00:00":                     Weeks(time.UTC),
		"sliding 2h0m0s 1h0m0s shop +01:00:00":    Sliding(2*time.Hour, time.Hour).In(time.FixedZone("shop", 3600)),
		"days Europe/Berlin +01:00:00 offset -1s": Days(zoneNamed(t, "Europe/Berlin")).Offset(-time.Second),
	} {
		if got := w.shape(); got != want {
			t.Errorf("shape %q, want %q", got, want)
		}
	}
}

func TestInvalidAlignments(t *testing.T) {
	for want, w := range map[string]Windows{
		"cannot be aligned": Sessions(time.Hour).Offset(time.Minute),
		"on Thursdays":      Sliding(4*oneWeek, oneWeek),
		"zone is nil":       Tumbling(time.Hour).In(nil),
		"time.Local":        Weeks(time.Local),
		"offset 1ns":        Days(time.UTC).Offset(1),
		"is not set":        Windows{}.In(time.UTC),
	} {
		if err := w.validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}
