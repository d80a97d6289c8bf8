package reports

import (
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/examples/ledger/journal"
)

// Period selects the postings of a statement by their two dates.
type Period struct {
	// First and Last are the first and the last day of the statement.
	First, Last journal.Date
	// KnownAt leaves out the postings that were recorded after it. Nil leaves out none.
	KnownAt *time.Time
}

// ParsePeriod parses a month, such as 2025-01, and an optional time. That time is in RFC 3339, or a day, which stands
// for its end in UTC. The error is an [*eventstore.InvalidError] for the field "month" or "known-at".
func ParsePeriod(month, knownAt string) (Period, error) {
	first, err := journal.ParseDate(month + "-01")
	if err != nil {
		return Period{}, &eventstore.InvalidError{
			Field: "month", Value: journal.Shorten(month), Reason: "is not a month", Remedy: "write it YYYY-MM, such as 2025-01",
		}
	}
	period := Period{First: first, Last: first}
	period.Last.Day = first.Time().AddDate(0, 1, -1).Day()
	if knownAt == "" {
		return period, nil
	}
	if day, err := journal.ParseDate(knownAt); err == nil {
		period.KnownAt = new(day.Time().AddDate(0, 0, 1).Add(-time.Microsecond))
		return period, nil
	}
	instant, err := time.Parse(time.RFC3339, knownAt)
	if err != nil {
		return Period{}, &eventstore.InvalidError{
			Field: "known-at", Value: journal.Shorten(knownAt), Reason: "is neither a day nor a time with a zone",
			Remedy: "write it as 2025-02-03 or 2025-02-03T09:30:00Z",
		}
	}
	period.KnownAt = &instant
	return period, nil
}
