package overview

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file has what the console and the CLI need to list results.

// ReadResults returns [Reading.Results] alone, for one kind of work or, if kind is empty, for all. It reads only the
// reports of the processes, so it also works while another table is locked.
func ReadResults(ctx context.Context, db pgsql.DB, schema string, kind report.WorkKind) (_ []Result, err error) {
	var r Reading
	r.Processes, err = report.Read(ctx, db, schema)
	if err != nil {
		return nil, err
	}
	if err := db.QueryRow(ctx, "SELECT clock_timestamp()").Scan(&r.At); err != nil {
		return nil, fmt.Errorf("overview: read the time: %w", err)
	}
	r.sumResults()
	return slices.DeleteFunc(r.Results, func(s Result) bool { return kind != "" && s.Kind != kind }), nil
}

// HasFaults reports whether the work hangs, is failing, or has had a fault in the last five minutes.
func (s Result) HasFaults() bool { return s.Failing || s.Faults() > 0 || s.Hanging > 0 }

// Share returns the share of faults in the last five minutes, or "" if nothing has ended.
func (s Result) Share() string {
	if s.Total() == 0 {
		return ""
	}
	return Share(s.Faults(), s.Total())
}

// Cause describes LastError without quoting it. It is empty if there is none.
func (s Result) Cause() string {
	if s.LastError == nil {
		return ""
	}
	return capitalize(causeOf(s.LastError).text)
}

// Remedy says what to do about failing work. It is empty for other work.
func (s Result) Remedy() string {
	if !s.Failing {
		return ""
	}
	return s.symptom.remedy()
}

// Share formats part as a percentage of all. It rounds to neither 0% nor 100%.
func Share(part, all int64) string {
	switch percent := 100 * float64(part) / float64(max(all, 1)); {
	case part > 0 && percent < 1:
		return "<1%"
	case part < all && percent > 99:
		return ">99%"
	default:
		return fmt.Sprintf("%.0f%%", percent)
	}
}
