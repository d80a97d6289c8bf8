package registry

import "strings"

// A Note is the fixed start of a text in segments.owner, consumers.reason or projection_versions.problem. It tells code
// what has happened, and the rest of the text tells people. Every release reads the notes, so they must not change. New
// state gets a column instead.
type Note string

// The notes, with the columns that hold them.
const (
	// Retired is in owner, whose lease is expired so that the next worker replaces it, or in the reason of a paused saga.
	Retired Note = "retired by "
	// Replaced is in the reason of a projection that was paused because another version may use its tables.
	Replaced Note = "replaced by "
	// EventFailed is in the problem of a build that has a dead letter.
	EventFailed Note = "blocked: "
	// InlineFailed is in the problem of an inline view that cannot fold a queued event.
	InlineFailed Note = "inline: "
	// SwitchFailed is in the problem of a build whose switch the database has refused.
	SwitchFailed Note = "the switch failed: "
)

var notes = []Note{Retired, Replaced, EventFailed, InlineFailed, SwitchFailed}

// With returns the text to store.
func (n Note) With(detail string) string { return string(n) + detail }

// NoteOf returns the note of a stored text, or "" if it has none.
func NoteOf(text string) Note {
	for _, n := range notes {
		if strings.HasPrefix(text, string(n)) {
			return n
		}
	}
	return ""
}

// SQL returns a condition that is true if column has the note n.
func (n Note) SQL(column string) string { return "starts_with(" + column + ", '" + string(n) + "')" }

// Retirement returns the text that records who has retired a consumer, and why.
func Retirement(actor, reason string) string { return Retired.With(actor + ": " + reason) }

// NeedsNewerCode is the whole owner name of a segment whose last worker could not read the next event. The lease is
// expired, so the next worker replaces the name.
const NeedsNewerCode = "waiting for a process with newer code"

// These owner names reserve a segment, so that no worker takes it.
const (
	holdOwner     = "hold"
	operatorOwner = "operator"
)

// IsWorker reports whether the owner of an unexpired lease is a process, and not a reservation.
func IsWorker(owner string) bool { return owner != "" && owner != holdOwner && owner != operatorOwner }

// HasWorkerSQL is true if a process holds the lease of the row g of segments.
func HasWorkerSQL(g string) string {
	return "(" + g + ".owner NOT IN ('', '" + holdOwner + "', '" + operatorOwner + "') AND " + g + ".expires_at > clock_timestamp())"
}
