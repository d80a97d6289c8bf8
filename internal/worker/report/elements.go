package report

import (
	"cmp"
	"slices"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/command/ability"
)

// maxResults is the number of results in a row. Those with faults come first.
const maxResults = 500

// resultKind is the kind of an element that holds a result.
const resultKind Kind = "result"

// element is an element of the column workers: a worker, or a result. A result keeps its error where a worker does, so
// that erasures find it. Release b93cd91c takes a consumer without a format for one of an older release.
type element struct {
	Worker
	Format int     `json:"format"`
	Result *Result `json:"result,omitempty"`
	// SpeedupsOff belongs to the process, and is stored in the first element. Release b93cd91c ignores an unknown key, but
	// would list an element of a new kind as a worker.
	SpeedupsOff []ability.Off `json:"speedups_off,omitempty"`
	// Growing is stored like SpeedupsOff.
	Growing []Backlog `json:"growing,omitempty"`
	// Verdicts is stored like SpeedupsOff.
	Verdicts []Verdicts `json:"verdicts,omitempty"`
	// Attempts stands beside a Result without counts, so that release b93cd91c takes it for no worker and no failing work.
	Attempts *Result `json:"attempts,omitempty"`
}

func (d *Delivery) elements() []element {
	const format = 2
	all := make([]element, 0, len(d.workers)+len(d.results))
	for _, w := range d.workers {
		all = append(all, element{Worker: w, Format: format})
	}
	for _, r := range d.results {
		w := Worker{Kind: resultKind, Name: r.Name, State: "counting", LastError: r.LastError}
		r.LastError = nil
		e := element{Worker: w, Format: format, Result: &r}
		if r.ofAttempts {
			e.Attempts = &r
			e.Result = &Result{Work: Work{Kind: r.Kind, Name: r.Name}}
		}
		all = append(all, e)
	}
	if len(all) == 0 && len(d.verdicts) > 0 { // a stopped process has no workers, so an empty result carries them
		work := Work{Kind: CommandWork, Name: d.verdicts[0].Type}
		all = append(all, element{Worker: Worker{Kind: resultKind, Name: work.Name}, Format: format, Result: &Result{Work: work}})
	}
	if len(all) > 0 { // the report of an App always has its appends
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
	r.mu.Lock()
	tallies := slices.Clone(r.tallies)
	r.mu.Unlock()
	for i, t := range tallies {
		if slices.Index(tallies, t) == i {
			all = append(all, t.Results()...)
		}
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
	if !slices.ContainsFunc(r.storedResults, isProblem) {
		return false
	}
	troubled := map[Work]bool{}
	for _, now := range r.collectResults() {
		troubled[now.Work] = troubled[now.Work] || now.Trouble != nil
	}
	return slices.ContainsFunc(r.storedResults, func(stored Result) bool { return isProblem(stored) && !troubled[stored.Work] })
}

// sameResult reports whether a row that holds a need not be replaced to show b.
func sameResult(a, b Result) bool {
	return a.Work == b.Work && a.Counts == b.Counts && a.Progress.Equal(b.Progress) && a.LastError == b.LastError &&
		(a.Trouble == nil) == (b.Trouble == nil)
}
