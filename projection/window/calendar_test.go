package window

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestCalendarBounds(t *testing.T) {
	const layout = "2006-01-02 15:04"
	for _, c := range []struct {
		windows     func(*time.Location) Windows
		zone, start string // start is in UTC
		hours       time.Duration
	}{
		{Days, "Europe/Berlin", "2024-03-30 23:00", 23},
		{Days, "Europe/Berlin", "2024-10-26 22:00", 25},
		{Days, "Europe/Berlin", "2040-12-30 23:00", 24},     // beyond the listed transitions
		{Days, "America/Sao_Paulo", "2018-11-04 03:00", 23}, // no midnight
		{Days, "America/Havana", "2023-11-05 04:00", 25},    // two midnights
		{Days, "America/St_Johns", "2006-10-29 02:30", 25},  // 00:01 became 23:01
		{Days, "Pacific/Apia", "2011-12-29 10:00", 24},      // the 30th was skipped
		{Days, "Pacific/Apia", "2011-12-30 10:00", 24},
		{Days, "Asia/Kathmandu", "2024-01-01 18:15", 24},
		{Days, "America/New_York", "1970-01-01 00:00", 5},
		{Months, "UTC", "2024-02-01 00:00", 29 * 24},
		{Months, "Europe/Berlin", "2024-02-29 23:00", 31*24 - 1},
		{Months, "Asia/Tokyo", "2023-11-30 15:00", 31 * 24},
	} {
		zone, err := time.LoadLocation(c.zone)
		livetest.Check(t, err)
		start, err := time.Parse(layout, c.start)
		livetest.Check(t, err)
		w, want := c.windows(zone), span{start.UnixMicro(), start.Add(c.hours * time.Hour).UnixMicro()}
		for at := want.start; at <= want.end; at += (15 * time.Minute).Microseconds() {
			if got := w.assign(nil, min(at, want.end-1)); len(got) != 1 || got[0] != want {
				t.Fatalf("%s at %v: %v, want %v", c.zone, timeAt(at), got, want)
			}
		}
		if next := w.assign(nil, want.end)[0]; next.start != want.end {
			t.Errorf("%s after %s: the next window starts at %v", c.zone, c.start, timeAt(next.start))
		}
	}
}

func TestStoredWindowShapes(t *testing.T) {
	for want, w := range map[string]Windows{
		"sliding 1m0s 1s, 1 segments":       Sliding(time.Minute, time.Second),
		"tumbling 1h0m0s, 1 segments":       Tumbling(time.Hour),
		"sessions 1s, 1 segments":           Sessions(time.Second),
		"days UTC +00:00:00, 1 segments":    Days(time.UTC),
		"months shop +01:00:00, 1 segments": Months(time.FixedZone("shop", 3600)),
	} {
		if got := newEngineDriver(t, tickConfig(w)).spec.shape; got != want {
			t.Errorf("shape %q, want %q", got, want)
		}
	}
}
