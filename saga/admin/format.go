package admin

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// sanitize shortens stored text and makes it safe for a terminal.
func sanitize(text string, limit int) string {
	return safetext.Printable(safetext.Shorten(text, limit))
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func formatSince(t, now time.Time) string {
	return formatTime(t) + " (" + formatDuration(now.Sub(t)) + ")"
}

// formatDuration formats a duration in its two largest units.
func formatDuration(d time.Duration) string {
	d = max(d, 0)
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return formatUnits(int(d/time.Minute), "m", int(d/time.Second)%60, "s")
	case d < 24*time.Hour:
		return formatUnits(int(d/time.Hour), "h", int(d/time.Minute)%60, "m")
	}
	return formatUnits(int(d/(24*time.Hour)), "d", int(d/time.Hour)%24, "h")
}

func formatUnits(n int, unit string, rest int, restUnit string) string {
	if rest == 0 {
		return fmt.Sprintf("%d%s", n, unit)
	}
	return fmt.Sprintf("%d%s%d%s", n, unit, rest, restUnit)
}

func formatCount(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func formatCountIs(n int, noun string) string {
	if n == 1 {
		return "1 " + noun + " is"
	}
	return fmt.Sprintf("%d %ss are", n, noun)
}

func formatTimes(n int) string {
	switch n {
	case 0, 1:
		return "once"
	case 2:
		return "twice"
	}
	return fmt.Sprintf("%d times", n)
}

func joinReason(code, reason string) string {
	switch {
	case code == "":
		return reason
	case reason == "":
		return code
	}
	return code + ": " + reason
}

// describeRefusal splits the stored text of a refused step into a verb ("given up", "expired" or "refused") and the
// cause.
func describeRefusal(text string) (verb, why string) {
	state, code, reason := flow.RefusalOf(text)
	if state == flow.ReplyFailed {
		return "given up", joinReason(code, reason)
	}
	return string(state), joinReason(code, reason)
}
