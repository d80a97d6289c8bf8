package rehearsal

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// ErrFailed matches the error of [Report.Err].
var ErrFailed = errors.New("daybook: the rehearsal found problems")

// The codes of problems. They do not change between releases, because Config.Accept lists them.
const (
	startRefused        = "start-refused" // cannot be accepted
	unfinished          = "unfinished"    // likewise
	rowsChange          = "rows-change"
	rowsUnordered       = "rows-unordered" // has its own code, so that accepting it hides no certain change
	viewFails           = "view-fails"
	aggregateUnreadable = "aggregate-unreadable"
	aggregateChanges    = "aggregate-changes"
	sagaStranded        = "saga-stranded"
	commandStranded     = "command-stranded"
	jobStranded         = "job-stranded"
	inboxStranded       = "inbox-stranded"
)

const (
	// maxKeys limits the keys of a Part, and printedKeys those in its line.
	maxKeys     = 1000
	printedKeys = 10
	// maxKeyLength and maxCauseLength limit the characters that are printed of a user's text.
	maxKeyLength   = 80
	maxCauseLength = 400
)

// Report is the result of a rehearsal. The zero value has no parts.
type Report struct {
	Parts []Part
}

// Part is the result for one part of an application. It holds names and keys, and never a personal value.
type Part struct {
	// Shard is empty without shards.
	Shard string
	// Kind is "start", "finding", "key", "view", "window", "projection", "aggregate", "snapshots", "saga", "reactor",
	// "command", "job", "inbox" or "other".
	Kind string
	Name string
	// Version is 0 for a kind without versions.
	Version int
	// Checked counts the rows, streams, snapshots, saga instances, commands, firings or dead letters. Affected counts those
	// that change, cannot be read or are stranded; for a view, it includes new rows.
	Checked, Affected int64
	// Keys names up to 1,000 of the affected ones, sorted. It is empty for a view with personal events.
	Keys []string
	// Fields names the columns or the fields of a state that differ.
	Fields []string
	// Summary and NotCompared are for people. NotCompared is empty if nothing of the part was left out.
	Summary, NotCompared string
	// Inconclusive is set if rows of a view could not be compared because of the state of its table.
	Inconclusive bool
	// Problem is "code:name" if the part should stop a deployment, and otherwise empty. Accepted is set if
	// Config.Accept lists it.
	Problem  string
	Accepted bool

	remedy  string
	refusal error // the error that Migrate or Run would return
}

// flag marks p as a problem.
func (p *Part) flag(code, remedy string, accept []string) {
	found := []finding.Finding{{Code: code, Subject: p.Name}}
	finding.Accept(found, accept)
	p.Problem = found[0].ID()
	p.Accepted = found[0].Accepted
	p.remedy = remedy
}

// affect counts an affected stream, snapshot or instance.
func (p *Part) affect(key string) {
	p.Affected++
	if len(p.Keys) < maxKeys {
		p.Keys = append(p.Keys, strings.Clone(key))
	}
}

func (p *Part) omit(format string, args ...any) {
	if p.NotCompared != "" {
		p.NotCompared += "; "
	}
	p.NotCompared += fmt.Sprintf(format, args...)
}

// examples returns the fields and the first keys, to follow a count.
func (p *Part) examples() (text string) {
	if len(p.Fields) > 0 {
		text = " (" + strings.Join(p.Fields, ", ") + ")"
	}
	var keys []string
	for _, key := range p.Keys[:min(len(p.Keys), printedKeys)] {
		keys = append(keys, safetext.Shorten(key, maxKeyLength))
	}
	if len(keys) == 0 {
		return text
	}
	if p.Affected > int64(len(keys)) {
		keys = append(keys, "…")
	}
	return text + ": " + strings.Join(keys, ", ")
}

// count returns a number with a noun that takes an s in the plural.
func count(n int64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// causeOf returns the text of an error of the user's code, unless that may quote a personal value.
func causeOf(err error, personal bool) string {
	if personal {
		return "the error is not shown, because it may have personal values"
	}
	return safetext.Shorten(err.Error(), maxCauseLength)
}

func (p Part) title() string {
	title := strings.TrimSpace(p.Kind + " " + p.Name)
	if p.Version > 0 {
		title += fmt.Sprintf(" v%d", p.Version)
	}
	if p.Shard != "" {
		title = p.Shard + ": " + title
	}
	return safetext.Printable(title)
}

// lines returns the description of p, safe for a terminal.
func (p Part) lines() (lines []string) {
	if p.refusal != nil {
		lines = strings.Split(strings.ReplaceAll(p.Summary, "\t", "    "), "\n") // it may show a declaration
	} else if p.Summary != "" {
		lines = []string{p.Summary}
	}
	if p.Accepted {
		lines = append(lines, fmt.Sprintf("accepted as %q", p.Problem))
	} else if p.remedy != "" {
		lines = append(lines, fmt.Sprintf("%s, or add %q to Config.Accept", p.remedy, p.Problem))
	}
	if p.NotCompared != "" {
		lines = append(lines, "not compared: "+p.NotCompared)
	}
	for i := range lines {
		lines[i] = safetext.Printable(lines[i])
	}
	return lines
}

// String returns a table of all parts, including what was not compared. It has no control characters but newlines.
func (r Report) String() string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, p := range r.Parts {
		title := p.title()
		for _, line := range p.lines() {
			fmt.Fprintf(table, "%s\t%s\n", title, line)
			title = ""
		}
	}
	_ = table.Flush() // a Builder cannot fail
	return text.String()
}

// Err returns an error if some part has a problem that is not accepted. It names the problems, which String describes.
// It also matches the errors with which the start would be refused.
func (r Report) Err() error {
	failed := failure{causes: []error{ErrFailed}}
	for _, p := range r.Parts {
		if p.Problem == "" || p.Accepted {
			continue
		}
		if !slices.Contains(failed.problems, p.Problem) {
			failed.problems = append(failed.problems, p.Problem)
		}
		if p.refusal != nil {
			failed.causes = append(failed.causes, p.refusal)
		}
	}
	if len(failed.problems) == 0 {
		return nil
	}
	return failed
}

type failure struct {
	problems []string
	causes   []error
}

func (f failure) Error() string {
	return safetext.Printable(ErrFailed.Error() + ": " + strings.Join(f.problems, ", "))
}

func (f failure) Unwrap() []error { return f.causes }
