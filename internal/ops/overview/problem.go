package overview

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Severity says how urgent a problem is.
type Severity string

// The severities, in rising order.
const (
	OK       Severity = "ok"       // nothing needs attention
	Info     Severity = "info"     // deliberate, only suspected, or likely to resolve without help
	Warning  Severity = "warning"  // some work is late or waits for an operator
	Critical Severity = "critical" // processing has stopped, or data may be inconsistent
)

func (s Severity) rank() int { return slices.Index([]Severity{OK, Info, Warning, Critical}, s) }

// Problem is a condition that an operator should know about. Its texts contain stored names and keys, which the caller
// must escape.
type Problem struct {
	Severity Severity `json:"severity"`
	Kind     Kind     `json:"kind"`
	Subject  Subject  `json:"subject"`
	// Summary is one sentence. Remedy gives the steps to take, with commands in backquotes.
	Summary string `json:"summary"`
	Remedy  string `json:"remedy"`
	// Detail is a stored reason or error. It is the only field that may quote a payload.
	Detail string        `json:"detail,omitempty"`
	Age    time.Duration `json:"age_ns,omitempty"`
	// Explains lists the kinds of the problems that this one causes. They have no line of their own.
	Explains []Kind `json:"explains,omitempty"`
	// ExplainedBy is the kind of the cause whose line stands for this problem. See [Reading.ProblemsForScripts].
	ExplainedBy Kind `json:"explained_by,omitempty"`
	// Suspicion is set if a correct program can look the same. The severity is then Info.
	Suspicion bool `json:"suspicion,omitempty"`

	waits  bool   // a lock or a missing standby would explain the problem
	effect string // a clause about the harm, which the line of the cause quotes
	late   bool   // work is late without an error of its own, although the kind does not say so

	explains func(Problem) bool // set for a cause; see [Reading.absorb]
	symptoms []Problem          // those that it has absorbed

	cause      cause  // set if the problem reports this cause
	failedType string // of the latest command that has failed for good
	endedSaga  string // whose instances the reported faults have ended
	// oneOutdatedCopy marks a shard's line that [Merge] replaces if it knows the newer copy.
	oneOutdatedCopy bool
}

// Subject identifies the consumer, saga, command type, job, mirror, tenant or process that has a problem. It is zero for
// the store as a whole.
type Subject struct {
	Consumer     string        `json:"consumer,omitempty"`
	ConsumerKind registry.Kind `json:"consumer_kind,omitempty"`
	Version      int           `json:"version,omitempty"`
	Saga         string        `json:"saga,omitempty"`
	Key          string        `json:"key,omitempty"` // set if exactly one instance is affected
	CommandType  string        `json:"command_type,omitempty"`
	Job          string        `json:"job,omitempty"`
	Mirror       string        `json:"mirror,omitempty"`
	Tenant       string        `json:"tenant,omitempty"`
	Process      string        `json:"process,omitempty"` // the ID of its report
	Shard        string        `json:"shard,omitempty"`   // set by [Merge]
}

// Attention returns the problems that need an operator: all but those of severity Info.
func (r Reading) Attention() []Problem {
	if i := slices.IndexFunc(r.Problems, func(p Problem) bool { return p.Severity == Info }); i >= 0 {
		return r.Problems[:i:i]
	}
	return r.Problems
}

// Headline returns the most urgent problem that needs attention, or OK and a sentence that says there is none.
func (r Reading) Headline() (Severity, string) {
	if urgent := r.Attention(); len(urgent) > 0 {
		return urgent[0].Severity, urgent[0].Summary
	} else if r.Shard != "" {
		return OK, fmt.Sprintf("Shard %s needs no attention. This does not cover the other shards.", r.Shard)
	}
	return OK, "Nothing needs attention."
}

func (r *Reading) diagnose() {
	r.Problems = []Problem{}
	r.checkReports()
	r.checkCrashes()
	r.checkStore()
	r.checkVacuum()
	for i, c := range r.Consumers {
		r.checkConsumer(c)
		if c.State == Running && c.failing != "" {
			r.Consumers[i].State, r.Consumers[i].CatchUp = Failing, nil
		}
	}
	r.checkWorkers()
	r.checkRebuilds()
	r.checkDifferences()
	r.checkWindows()
	r.checkMirrors()
	r.checkTags()
	r.checkFindings()
	for _, s := range r.Sagas {
		r.checkSaga(s)
	}
	r.checkSchedules()
	r.checkFailing()
	r.checkFailedCommands()
	r.checkPausedTypes()
	r.checkTenants()
	r.checkMoves()
	r.sumResults()
	r.checkResults()
	r.checkNeighbours()
	r.checkDeaths()
	r.checkCompletions()
	r.checkRefusals()
	r.checkUnread()
	r.checkWaits()
	r.absorb()
	r.rankProblems()
}

func (r *Reading) rankProblems() {
	slices.SortStableFunc(r.Problems, func(a, b Problem) int {
		return cmp.Or(b.urgency()-a.urgency(), a.Kind.rank()-b.Kind.rank(), cmp.Compare(b.Age, a.Age))
	})
}

// report adds a problem with the subject, detail and age of about.
func (r *Reading) report(about Problem, severity Severity, kind Kind, summary, remedy string) {
	about.Severity, about.Kind, about.Summary, about.Remedy = severity, kind, summary, OnShard(r.Shard, remedy)
	r.Problems = append(r.Problems, about)
}

// describe formats the count with a noun, such as "1 event" or "about 52000 events".
func (b Backlog) describe(noun string) string {
	if b.Count != 1 {
		noun += "s"
	}
	if b.Estimated {
		return fmt.Sprintf("about %d %s", b.Count, noun)
	}
	return fmt.Sprintf("%d %s", b.Count, noun)
}

func count(n int, noun string) string { return Backlog{Count: int64(n)}.describe(noun) }

// readFindings finds no recorded findings on an older schema, or for a role that may not read them.
func (r *reader) readFindings(ctx context.Context) error {
	all, err := findingstore.List(ctx, r.pool, r.Schema)
	if pgsql.IsMissing(err) || pgsql.Is(err, pgsql.InsufficientPrivilege) {
		all, err = findingstore.WithCurrentLog(ctx, r.pool, r.Schema, nil)
	}
	for _, f := range all {
		if f.Code == findingstore.HistoryMissing {
			r.missingHistory = f.Finding
		} else if f.Code == tagadmin.DuplicatedCode { // checkTags has the current duplicates
			if f.Accepted {
				r.keptDuplicates = append(r.keptDuplicates, f.Subject)
			}
		} else if !f.Accepted && f.Suspicion {
			r.suspected = append(r.suspected, f)
		} else if !f.Accepted {
			r.findings = append(r.findings, f)
		}
	}
	return err
}

// isLastingIncident reports whether f is an incident that is known to last. A running App checks it every few seconds,
// and each listing checks the log and the privileges. A program that has ended cannot record a repair.
func (r *Reading) isLastingIncident(f findingstore.Stored) bool {
	return f.Incident && r.At.Sub(f.CheckedAt) < time.Minute || f.Code == findingstore.LogUnsafe || f.Code == findingstore.PrivilegeExcess
}

// isHarmful reports whether readers get wrong results now or can change the store, or work was lost.
// Other findings are risks.
func isHarmful(f findingstore.Stored) bool {
	return f.Incident || f.Code == "view-differs-from-replay" || f.Code == findingstore.CommitsLost
}

func (r *Reading) checkFindings() {
	if f := r.missingHistory; f.Code != "" {
		r.report(Problem{}, Critical, HistoryMissing, "History is missing: "+f.Cause+".", "To repair the log, "+f.Remedy+".")
	}
	if i := slices.IndexFunc(r.findings, r.isLastingIncident); i >= 0 {
		r.report(Problem{}, Critical, StoreUnsafe, "The store is unsafe: "+r.findings[i].Cause+".", "To repair it, "+r.findings[i].Remedy+".")
	}
	others := slices.DeleteFunc(slices.Clone(r.findings), r.isLastingIncident)
	const remedy = "See the remedies with `daybook check --findings`."
	if len(others) > 0 {
		first := others[max(slices.IndexFunc(others, isHarmful), 0)]
		r.report(Problem{}, escalate(isHarmful(first), Info, Warning), Findings, describeFindings(len(others), "finding", first), remedy)
	}
	if len(r.suspected) > 0 {
		r.suspect(Problem{}, Findings, describeFindings(len(r.suspected), "unproven finding", r.suspected[0]), remedy)
	}
}

func describeFindings(n int, noun string, first findingstore.Stored) string {
	lead := "The application has " + count(n, noun)
	if n > 1 {
		lead += ", among them"
	}
	return fmt.Sprintf("%s: %s.", lead, safetext.Shorten(first.Cause, 200))
}
