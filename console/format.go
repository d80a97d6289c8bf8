package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html"
	"html/template"
	"math"
	"regexp"
	"strings"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
)

// maxJSONBytes limits one JSON block on a page.
const maxJSONBytes = 256 << 10

var templateFuncs = template.FuncMap{
	"link": link, "number": number, "plural": plural, "duration": duration, "shorten": safetext.Shorten,
	"ago": agoHTML, "timestamp": timestampHTML, "badge": badgeHTML, "icon": iconHTML, "json": jsonHTML, "empty": emptyHTML,
	"prose": proseHTML, "remedy": remedyHTML, "times": timesHTML, "command": safetext.Command, "capped": capped, "marks": markCount, "join": strings.Join,
	"entryKind": overview.EntryKind, "entryText": overview.EntryText, "sagaTone": sagaTone, "onShard": overview.OnShard,
	"stateText": sagatools.StateText, "whereText": sagatools.WhereText,
	"retention": func() string { return commandadmin.Retention },
}

// number formats an integer of any type, or a rounded float64, with thousands separators.
func number(n any) string {
	text := fmt.Sprintf("%d", n)
	if f, ok := n.(float64); ok {
		text = fmt.Sprintf("%.0f", f)
	}
	for i := len(text) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

// plural formats a count and its noun, whose plural must end in s.
func plural(n any, noun string) string {
	if number(n) != "1" {
		noun += "s"
	}
	return number(n) + " " + noun
}

// duration formats d with at most two units.
func duration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < time.Millisecond:
		return "0s"
	case d < time.Second:
		return fmt.Sprintf("%dms", d/time.Millisecond)
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < time.Hour:
		return strings.TrimSuffix(fmt.Sprintf("%dm %ds", d/time.Minute, d%time.Minute/time.Second), " 0s")
	case d < day:
		return strings.TrimSuffix(fmt.Sprintf("%dh %dm", d/time.Hour, d%time.Hour/time.Minute), " 0m")
	}
	return strings.TrimSuffix(fmt.Sprintf("%dd %dh", d/day, d%day/time.Hour), " 0h")
}

// markup fills a constant HTML format with escaped text.
func markup(format string, texts ...string) template.HTML {
	args := make([]any, len(texts))
	for i, text := range texts {
		args[i] = template.HTMLEscapeString(text)
	}
	return template.HTML(fmt.Sprintf(format, args...))
}

func agoHTML(t time.Time) template.HTML {
	age := time.Since(t)
	switch {
	case age.Abs() < time.Second:
		return timeHTML(t, "just now")
	case age.Abs() == math.MaxInt64: // too far for a Duration
		return timeHTML(t, "on "+t.UTC().Format(time.DateOnly))
	case age < 0:
		return timeHTML(t, "in "+duration(age.Abs()))
	}
	largest, _, _ := strings.Cut(duration(age), " ")
	return timeHTML(t, largest+" ago")
}

func timestampHTML(t time.Time) template.HTML {
	return timeHTML(t, t.UTC().Format("2006-01-02 15:04:05 MST"))
}

func timeHTML(t time.Time, text string) template.HTML {
	if t.IsZero() {
		return `<span class="muted">–</span>`
	}
	t = t.UTC()
	return markup(`<time datetime="%s" title="%s">%s</time>`, t.Format(time.RFC3339), t.Format("2006-01-02 15:04:05.000 MST"), text)
}

// timeInText matches a time that a sentence gives, and not one that is part of a key.
var timeInText = regexp.MustCompile(`(\b(?:at|since|until|before|for) | \()(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)`)

// timesHTML marks the times in a sentence, so that the browser shows them in its zone.
func timesHTML(text string) template.HTML {
	return template.HTML(timeInText.ReplaceAllString(template.HTMLEscapeString(text), `$1<time datetime="$2" title="$2">$2</time>`))
}

// badgeHTML shows a state. Without a tone, the state selects the color.
func badgeHTML(state any, tone ...string) template.HTML {
	text := fmt.Sprint(state)
	return markup(`<span class="badge %s">%s</span>`, append(tone, toneOf(text))[0], text)
}

func toneOf(state string) string {
	switch strings.ToLower(state) {
	case "ok", "live", "active", "done", "completed", "succeeded", "resolved", "redriven", "caught up", "alive":
		return "ok"
	case "running", "waiting", "building", "rebuilding", "verifying", "catching up", "scheduled", "suspicion":
		return "info"
	case "paused", "retrying", "compensating", "overdue", "late", "missed", "blocked", "behind", "warning", "lost":
		return "warn"
	case "stuck", "failed", "failing", "parked", "stopped", "no worker", "critical":
		return "bad"
	}
	return "muted"
}

func iconHTML(name string) template.HTML {
	return markup(`<svg class="icon" viewBox="0 0 20 20" aria-hidden="true"><use href="#icon-%s"/></svg>`, name)
}

func emptyHTML(title, hint string) template.HTML {
	return markup(`<div class="empty"><strong>%s</strong><p>`, title) + proseHTML(hint) + `</p></div>`
}

var backquoted = regexp.MustCompile("`([^`]+)`")

// proseHTML renders the backquoted parts of a sentence with [codeHTML].
func proseHTML(text string) template.HTML { return remedyHTML(text, "") }

// remedyHTML is [proseHTML] for a sentence about one shard, on a page of all shards.
func remedyHTML(text, shard string) template.HTML {
	return template.HTML(backquoted.ReplaceAllStringFunc(template.HTMLEscapeString(text), func(quoted string) string {
		return string(codeHTML(html.UnescapeString(strings.Trim(quoted, "`")), shard))
	}))
}

var jsonToken = regexp.MustCompile(`"(?:[^"\\]|\\.)*":?|[\w.+-]+|[^"\w.+-]+`)

// storedDecimal matches an indented decimal of browse.PayloadJSON. Pages omit its bytes.
var storedDecimal = regexp.MustCompile(`\{\s*("\$decimal": "[-.\d]+"),\s*"\$hex": "\w+"\s*\}`)

// maxJSONDepth is the deepest level that has a class in the style sheet.
const maxJSONDepth = 6

// jsonHTML indents and highlights a string or bytes. Large or invalid JSON is shown as plain text.
func jsonHTML(value any) template.HTML {
	text := fmt.Sprintf("%s", value)
	if len(text) > maxJSONBytes {
		return markup(`<pre>%s</pre><p class="muted small">Shortened from %s.</p>`, safetext.Truncate(text, maxJSONBytes), plural(len(text), "byte"))
	}
	var indented bytes.Buffer
	if json.Indent(&indented, []byte(text), "", "  ") != nil || indented.Len() > maxJSONBytes {
		return markup(`<pre>%s</pre>`, safetext.Clean(text))
	}
	var lines strings.Builder
	for line := range strings.Lines(storedDecimal.ReplaceAllString(indented.String(), "{$1}")) {
		depth := (len(line) - len(strings.TrimLeft(line, " "))) / 2
		fmt.Fprintf(&lines, `<span class="d%d">%s</span>`, min(depth, maxJSONDepth), jsonToken.ReplaceAllStringFunc(line, highlight))
	}
	return `<pre class="json">` + template.HTML(lines.String()) + `</pre>`
}

// highlight returns the HTML of a JSON token.
func highlight(token string) string {
	format := `<span class="literal">%s</span>`
	switch {
	case strings.HasSuffix(token, `":`):
		format = `<span class="key">%s</span>`
	case token[0] == '"':
		format = `<span class="string">%s</span>`
	case strings.ContainsAny(token, "{}[], \n"):
		format = "%s"
	}
	return string(markup(format, token))
}
