package browse

import (
	"errors"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
)

func TestParseTime(t *testing.T) {
	now := time.Date(2027, 1, 8, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"2027-01-08":                    "2027-01-08T00:00:00Z",
		"2027-01-08 6:28":               "2027-01-08T06:28:00Z",
		"2027-01-08T06:28:07.25Z":       "2027-01-08T06:28:07.25Z",
		"2027-01-08 06:28:07.250 UTC":   "2027-01-08T06:28:07.25Z",
		"2027-01-08T06:28-05:00":        "2027-01-08T11:28:00Z",
		"2027-01-08 06:28:00 GMT+5:30":  "2027-01-08T00:58:00Z",
		"2027-01-08 06:28:00 GMT-3":     "2027-01-08T09:28:00Z",
		"2027-01-08 06:28:00.123456+10": "2027-01-07T20:28:00.123456Z",
		"90m":                           "2027-01-08T10:30:00Z",
		"1d":                            "2027-01-07T12:00:00Z",
		"1d ago":                        "2027-01-07T12:00:00Z",
		"2d 3h":                         "2027-01-06T09:00:00Z",
		"1h 30m":                        "2027-01-08T10:30:00Z",
	} {
		if got, err := ParseTime("since", text, now); err != nil || got.UTC().Format(time.RFC3339Nano) != want {
			t.Errorf("%q: got %v, %v; want %s", text, got, err, want)
		}
	}
	for _, text := range []string{"yesterday", "d", "-1d", "1d-2h", "1 2h", "2027-02-30", "2027-01-08 24:00", "2027-01-08 06:28 IST", "2027-01-08-05", "2027-01-08 06:28+24"} {
		if got, err := ParseTime("since", text, now); !errors.Is(err, eventstore.ErrInvalid) {
			t.Errorf("%q: got %v, %v; want ErrInvalid", text, got, err)
		}
	}
}
