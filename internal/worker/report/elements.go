package report

import (
	"cmp"
	"slices"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/store/schema"
)

// maxResults is the number of results in a row. Those with faults come first.
const maxResults = 500

// resultKind is the kind of an element that holds a result.
const resultKind Kind = "result"

// element is an element of the column workers: a worker, or a result. A result keeps its error where a worker does, so
// that erasures find it.
type element struct {
	Worker
	Result *Result `json:"result,omitempty"`
	// SchemaVersion is that of the program. The migrator reads it to find the processes that must stop. It belongs to the
	// process, and is stored in the first element, because a process can write that on any version of the table.
	SchemaVersion int `json:"schema_version,omitempty"`
	// SpeedupsOff belongs to the process, and is stored in the first element.
	SpeedupsOff []ability.Off `json:"speedups_off,omitempty"`
	// Growing is stored like SpeedupsOff.
	Growing []Backlog `json:"growing,omitempty"`
	// Verdicts is stored like SpeedupsOff.
	Verdicts []Verdicts `json:"verdicts,omitempty"`
	// Attempts takes the place of Result for the counts of first attempts or of retries.
	Attempts *Result `json:"attempts,omitempty"`
}

func (d *Delivery) elements() []element {
	all := make([]element, 0, len(d.workers)+len(d.results))
	for _, w := range d.workers {
		all = append(all, element{Worker: w})
	}
	for _, r := range d.results {
		w := Worker{Kind: resultKind, Name: r.Name, State: "counting", LastError: r.LastError}
		r.LastError = nil
		e := element{Worker: w, Result: &r}
		if r.ofAttempts {
			e.Attempts, e.Result = &r, nil
		}
		all = append(all, e)
	}
	if len(all) == 0 && len(d.verdicts) > 0 { // a stopped process has no workers, so an empty result carries them
		work := Work{Kind: CommandWork, Name: d.verdicts[0].Type}
		all = append(all, element{Worker: Worker{Kind: resultKind, Name: work.Name}, Result: &Result{Work: work}})
	}
	if len(all) > 0 { // the report of an App always has its appends
		all[0].SchemaVersion = schema.Version
		all[0].SpeedupsOff = d.off
		all[0].Growing = d.growing
		all[0].Verdicts = d.verdicts
	}
	return all
}

// setElements reverses [Delivery.elements].
func (p *Process) setElements(elements []element) {
	p.Workers = []Worker{}
	p.Results = []Result{}
	for _, e := range elements {
		switch {
		case e.Attempts != nil:
			e.Attempts.LastError = e.LastError
			p.Attempts = append(p.Attempts, *e.Attempts)
		case e.Result != nil:
			e.Result.LastError = e.LastError
			p.Results = append(p.Results, *e.Result)
		default:
			p.Workers = append(p.Workers, e.Worker)
		}
	}
	if len(elements) > 0 {
		p.SpeedupsOff = elements[0].SpeedupsOff
		p.Growing = elements[0].Growing
		p.Verdicts = elements[0].Verdicts
	}
}

// collectResults returns the results of the row, within its limits. A command type has two if the process both sends
// it and dispatches it.
func (r *Reporter) collectResults() []Result {
	all := append(r.tally.Results(), r.collectAttempts()...)
	for _, t := range r.storeTallies(false) {
		all = append(all, t.Results()...)
	}
	rank := func(r Result) int {
		switch {
		case r.Trouble != nil:
			return 0
		case r.LastError != nil:
			return 1
		case !r.ofAttempts:
			return 2
		}
		return 3
	}
	slices.SortStableFunc(all, func(a, b Result) int { return cmp.Or(rank(a)-rank(b), a.Work.Compare(b.Work)) })
	all = all[:min(len(all), maxResults)]
	for i := maxTexts; i < len(all) && all[i].LastError != nil; i++ {
		short := *all[i].LastError
		short.Error = safetext.Truncate(short.Error, shortError)
		all[i].LastError = &short
	}
	return all
}

// hasRecovered reports whether work that is a problem in the stored row is none any more.
func (r *Reporter) hasRecovered() bool {
	isProblem := func(r Result) bool { return !r.ofAttempts && r.Trouble != nil && r.Trouble.Significant() }
	if !slices.ContainsFunc(r.stored.results, isProblem) {
		return false
	}
	troubled := map[Work]bool{}
	for _, now := range r.collectResults() {
		troubled[now.Work] = troubled[now.Work] || now.Trouble != nil
	}
	return slices.ContainsFunc(r.stored.results, func(stored Result) bool { return isProblem(stored) && !troubled[stored.Work] })
}

// sameResult reports whether a row that holds a need not be replaced to show b.
func sameResult(a, b Result) bool {
	return a.Work == b.Work && a.Counts == b.Counts && a.Progress.Equal(b.Progress) && a.LastError == b.LastError &&
		(a.Trouble == nil) == (b.Trouble == nil)
}
