package overview

import (
	"regexp"
	"strings"

	"github.com/daybook-go/daybook/saga/admin"
)

var notARefusal = regexp.MustCompile(`^(failed|expired)($|: | \(| \d+ times)`)

// EntryKind returns the kind of a saga's history entry for display. A step that failed or expired is also stored as
// "refused", and differs only in its text.
func EntryKind(e admin.Entry) string {
	if match := notARefusal.FindStringSubmatch(e.Text); e.Kind == "refused" && match != nil {
		return match[1]
	}
	return e.Kind
}

// EntryText rewords the stored text of a saga's history entry for display beside its kind. The texts that it matches
// are stored data, so they must not change.
func EntryText(e admin.Entry) string {
	e.Kind = EntryKind(e)
	if e.Text == e.Kind || e.Text == "done" || e.Text == "carried out" {
		return ""
	}
	if event, ok := strings.CutPrefix(e.Text, "the instance is under way already: "); ok {
		return "the instance is already running: " + event
	}
	if code, rest, found := strings.Cut(e.Text, ": "); found && stuckCauses[code] != "" {
		e.Text = rest
	}
	for _, prefix := range []string{"failed (attempts_exhausted): ", e.Kind + ": ", e.Kind + " "} {
		e.Text = strings.TrimPrefix(e.Text, prefix)
	}
	return e.Text
}
