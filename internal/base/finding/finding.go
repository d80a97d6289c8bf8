// Package finding defines the risks that an App reports about itself. Package findingstore stores them.
package finding

import (
	"fmt"
	"log/slog"
	"slices"
)

// Finding is a risk of wrong or lost data. It holds names, and never a stored value.
type Finding struct {
	// Code names the kind of risk, and does not change between releases.
	Code string `json:"code"`
	// Subject is the stored name of the event, projection or other part that is at risk. It may be empty.
	Subject string `json:"subject"`
	// Cause describes the problem, and Remedy its correction.
	Cause  string `json:"cause"`
	Remedy string `json:"remedy"`
	// Accepted is set if Config.Accept lists the finding.
	Accepted bool `json:"accepted"`
	// AfterRollback is set if a rollback or a rolling deployment can cause the finding, because the subject may belong
	// to a newer release. Such a finding does not stop a program that returns to its former registrations.
	AfterRollback bool `json:"afterRollback"`
	// Guess is set if the cause is inferred from a resemblance, and may not exist. Such a finding never stops a start.
	Guess bool `json:"guess,omitempty"`
	// Suspicion is set if Daybook has seen no loss, and a correct program does the same. Such a finding is logged and
	// listed. It causes no error, and changes no exit code without `--fail-on suspicion`.
	Suspicion bool `json:"suspicion,omitempty"`
	// Incident is set for a fault of the database's state, and for a check that cannot run. Health is critical while it
	// lasts.
	Incident bool `json:"incident,omitempty"`
}

// Counts reports whether f may fail a check or an operation.
func Counts(f Finding) bool { return !f.Accepted && !f.Suspicion }

// Stops reports whether f stops a release's first start, or fails an erasure.
func Stops(f Finding) bool { return Counts(f) && !f.Guess }

// ID returns "code:subject". Listing it in Config.Accept accepts only this finding.
func (f Finding) ID() string {
	if f.Subject == "" {
		return f.Code
	}
	return f.Code + ":" + f.Subject
}

// String returns the finding as one line.
func (f Finding) String() string { return fmt.Sprintf("[%s] %s: %s", f.ID(), f.Cause, f.Remedy) }

// Accept sets Accepted on the findings whose code or ID is listed.
func Accept(findings []Finding, accepted []string) {
	for i, f := range findings {
		findings[i].Accepted = slices.Contains(accepted, f.Code) || slices.Contains(accepted, f.ID())
	}
}

// Log writes a warning, unless the finding is accepted.
func Log(logger *slog.Logger, f Finding) {
	if !f.Accepted {
		logger.Warn("daybook: finding: "+f.Cause, "code", f.Code, "subject", f.Subject, "remedy", f.Remedy)
	}
}
