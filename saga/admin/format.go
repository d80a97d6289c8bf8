package admin

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/safetext"
)

// sanitize shortens stored text and makes it safe for a terminal.
func sanitize(text string, limit int) string {
	return safetext.Printable(safetext.Shorten(text, limit))
}

// storedPhrases maps the openings of stored causes to plainer wording. Rows keep the wording with which they were
// stored.
var storedPhrases = []struct {
	stored *regexp.Regexp
	plain  string
}{
	{regexp.MustCompile(`^failed \(attempts_exhausted\):`), "every attempt failed:"},
	{regexp.MustCompile(`^what was kept for it failed`), "a buffered input failed"},
	{regexp.MustCompile(`^it is undone, and was tried as often as it may be:`), "the step was undone and has no attempts left:"},
	{regexp.MustCompile(`^((?:undoing )?failed \d+ times), at last:`), "$1; last error:"},
}

// plainCause rewords a stored cause for display.
func plainCause(text string) string {
	for _, phrase := range storedPhrases {
		text = phrase.stored.ReplaceAllString(text, phrase.plain)
	}
	return text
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

var repeatedFailure = regexp.MustCompile(`^failed \d+ times, `)

// describeRefusal splits the stored text of a refused step into a verb ("given up", "expired" or "refused") and the
// cause.
func describeRefusal(text string) (verb, why string) {
	if repeatedFailure.MatchString(text) {
		return "given up", plainCause(text)
	}
	for prefix, verb := range map[string]string{"failed": "given up", "expired": "expired", "refused": "refused"} {
		rest, ok := strings.CutPrefix(text, prefix)
		switch {
		case !ok:
		case rest == "":
			return verb, ""
		case strings.HasPrefix(rest, ": "):
			return verb, rest[2:]
		case strings.HasPrefix(rest, " (") && strings.Contains(rest, ")"):
			code, reason, _ := strings.Cut(rest[2:], ")")
			return verb, joinReason(code, strings.TrimPrefix(reason, ": "))
		}
	}
	return "refused", text
}
