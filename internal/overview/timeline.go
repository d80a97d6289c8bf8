package overview

import (
	"strings"

	"github.com/daybook-go/daybook/saga/admin"
)

// EntryText rewords the stored text of a saga's history entry for display beside its kind.
func EntryText(e admin.Entry) string {
	if e.Text == "done" || e.Text == "carried out" {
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
