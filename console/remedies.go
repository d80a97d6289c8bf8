package console

import (
	"html/template"
	"regexp"
	"strings"

	"github.com/daybook-go/daybook/saga/admin"
)

// Remedies are written once, for the CLI. This file restates them with the console's own pages and buttons.

// counterpart is the page that does the work of a command line.
type counterpart struct {
	command        *regexp.Regexp
	address, label string // the address refers to the command's arguments as $1, $2 and so on
}

// counterpartOf takes a pattern in which ARG stands for an argument. One that needs escaping does not match, so its
// command is shown as it is.
func counterpartOf(pattern, address, label string) counterpart {
	pattern = strings.ReplaceAll(pattern, "ARG", `(\w[\w./:@-]*)`)
	return counterpart{regexp.MustCompile(`^daybook (?:--shard \S+ )?` + pattern + `(?: --reason WHY)?$`), address, label}
}

var counterparts = []counterpart{
	counterpartOf("check --findings", "findings", "the Findings page"),
	counterpartOf("worker list", "workers", "the Workers page"),
	counterpartOf("deadletter groups", "deadletters", "the Dead letters page"),
	counterpartOf("deadletter list --consumer ARG", "deadletters?consumer=$1", "the Dead letters page"),
	counterpartOf("projection list", "projections", "the Projections page"),
	counterpartOf("projection show ARG", "projection?name=$1", "the projection's page"),
	counterpartOf("projection pause ARG", "projection?name=$1", "Pause on the projection's page"),
	counterpartOf("projection resume ARG", "projection?name=$1", "Resume on the projection's page"),
	counterpartOf("projection switch ARG", "projection?name=$1", "Switch on the projection's page"),
	counterpartOf("projection rebuild ARG", "projection?name=$1", "Rebuild on the projection's page"),
	counterpartOf("projection rebuild ARG --cancel", "projection?name=$1", "Cancel build on the projection's page"),
	counterpartOf("command list(?: --state ARG)?(?: --type ARG)?", "commands?state=$1&type=$2", "the Commands page"),
	counterpartOf("command retry ARG", "command?id=$1", "Retry on the command's page"),
	counterpartOf("command cancel ARG", "command?id=$1", "Dismiss on the command's page"),
	counterpartOf("command cancel", "commands?state=failed", "Dismiss on the Commands page"),
	counterpartOf("command types", "command-types", "the commands by type"),
	counterpartOf("command pause", "command-types", "Pause in the commands by type"),
	counterpartOf("command resume ARG", "command-types", "Resume in the commands by type"),
	counterpartOf("saga (?:why|retry|cancel) ARG ARG", "saga?saga=$1&key=$2", "the saga's page"),
	counterpartOf("saga list ARG --stuck", "sagas?saga=$1&state=stuck", "the stuck instances"),
	counterpartOf("saga list ARG --reason-is paused", "sagas?saga=$1&state=paused", "the paused instances"),
	counterpartOf("saga list ARG --outcome ARG --since ARG(?: --tenant ARG)?", "sagas?saga=$1&outcome=$2&since=$3&tenant=$4", "the list of these instances"),
	counterpartOf("schedule list", "schedules", "the Schedules page"),
	counterpartOf("schedule show ARG", "schedules?from=$1", "the Schedules page"),
	counterpartOf("schedule run ARG(?: --tenant ARG)?", "schedules?from=$1", "Run again on the Schedules page"),
	counterpartOf("schedule remove ARG(?: --tenant ARG)?", "schedules?from=$1", "Remove on the Schedules page"),
	counterpartOf("schedule resume ARG(?: --tenant ARG)?", "schedule?job=$1&tenant=$2", "Resume on the job's page"),
}

// codeHTML returns a link to the counterpart of a command line, or else the text as code. shard is set on a page of all shards.
func codeHTML(text, shard string) template.HTML {
	if shard != "" {
		shard = shardMark + shard + "/"
	}
	for _, c := range counterparts {
		if c.command.MatchString(text) {
			return markup(`<a href="%s" title="%s">%s</a>`, shard+c.command.ReplaceAllString(text, c.address), text, c.label)
		}
	}
	return markup("<code>%s</code>", text)
}

var sagaControls = strings.NewReplacer(
	" answer, which ", " choose Record result, which ",
	"with --refused it records that the step had no effect, so ", "with the outcome “It had no effect”, ",
	"skip that input", "skip that input from the command line",
)

// Remedy returns the remedy of a problem, with the names that the page's controls have.
func (sagaView) Remedy(p admin.Problem) string { return sagaControls.Replace(p.Remedy) }
