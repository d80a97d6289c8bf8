package console

import (
	"cmp"
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/ops/findingstore"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga/admin"
)

type overviewData struct {
	overview.Reading
	Summary string
	// Urgent is nil if nothing needs attention.
	Urgent  *overview.Problem
	Others  []overview.Problem
	Window  window
	Windows []window
	Charts  []chart
}

func newOverviewData(reading overview.Reading) overviewData {
	d := overviewData{Reading: reading, Others: reading.Problems}
	if _, d.Summary = reading.Headline(); len(reading.Attention()) > 0 {
		d.Urgent, d.Others = &reading.Problems[0], reading.Problems[1:]
	}
	return d
}

func overviewPage(ctx context.Context, r *request) (page, error) {
	i := slices.IndexFunc(windows, func(w window) bool { return w.Name == cmp.Or(r.param("range"), windows[0].Name) })
	if i < 0 {
		return page{}, badRequest(`Parameter "range" is %q. Use 5m, 1h or 24h.`, r.param("range"))
	}
	reading, err := r.console.monitor.Read(ctx, r.pool, r.schema)
	if err != nil {
		return page{}, err
	}
	complete := reading.Has(overview.PartConsumers) // which needs the log
	if complete {
		r.console.trends.observe(&reading)
	}
	r.hideOverviewErrors(&reading)
	d := newOverviewData(reading)
	d.Window, d.Windows = windows[i], windows
	if complete {
		var appends chart
		appends, err = appendChart(ctx, r, reading, d.Window)
		d.Charts = []chart{appends, r.console.trends.lagChart(reading, d.Window)}
	}
	return page{Template: "overview", Title: "Overview", Data: d}, err
}

// Fix links to the page on which p is resolved. It returns nil if the remedy lies outside the console.
func (d overviewData) Fix(p overview.Problem) *button {
	s := p.Subject
	switch {
	case s.Shard != "":
		p.Subject.Shard = ""
		b := cmp.Or(d.Fix(p), &button{Label: "View shard"})
		b.URL = shardMark + s.Shard + "/" + b.URL
		return b
	case s.Mirror != "":
		return &button{Label: "View mirror", URL: link("mirror", "name", s.Mirror)}
	case slices.Contains([]overview.Kind{overview.DiskFull, overview.WritesFailing, overview.CrashLoop, overview.ProcessFailing, overview.WorkerFailing, overview.InboxGap}, p.Kind):
		return &button{Label: "View workers", URL: link("workers", "name", s.Consumer)}
	case p.Kind == overview.WorkFailing && d.hasFaults(s.Saga):
		return &button{Label: "View sagas", URL: link("sagas", "saga", s.Saga, "outcome", admin.OutcomeFault)}
	case p.Kind == overview.NotCompleting:
		return &button{Label: "View sagas", URL: link("sagas", "saga", s.Saga, "state", "compensated")}
	case p.Kind == overview.WorkFailing, p.Kind == overview.NotSucceeding:
		return &button{Label: "View results", URL: link("results", "kind", workKindOf(s))}
	case p.Kind == overview.CommandsFailed:
		return &button{Label: "View commands", URL: link("commands", "state", commandadmin.Failed)}
	case p.Kind == overview.CommandsRetrying:
		return &button{Label: "View commands", URL: link("commands", "state", commandadmin.Running, "type", s.CommandType)}
	case s.CommandType != "":
		return &button{Label: "View commands", URL: link("commands", "type", s.CommandType)}
	case p.Kind == overview.Findings:
		return &button{Label: "View findings", URL: link("findings")}
	case p.Kind == overview.Retrying && s.Job != "":
		return &button{Label: "View schedule", URL: link("schedules", "from", s.Job)}
	case p.Kind == overview.Retrying && s.Saga != "" && s.Key == "":
		return &button{Label: "View sagas", URL: link("sagas", "saga", s.Saga, "state", "retrying")}
	case p.Kind == overview.DeadLetters:
		return &button{Label: "View dead letters", URL: link("deadletters", "consumer", s.Consumer)}
	case p.Kind == overview.TimersOverdue, p.Kind == overview.ScheduleLate, p.Kind == overview.ScheduleFailed, p.Kind == overview.WorkPaused && s.Job != "":
		return &button{Label: "View schedules", URL: link("schedules")}
	case s.Key != "":
		return &button{Label: "View saga", URL: link("saga", "saga", s.Saga, "key", s.Key)}
	case p.Kind == overview.SagaStuck:
		return &button{Label: "View sagas", URL: link("sagas", "saga", s.Saga, "state", "stuck")}
	case p.Kind == overview.WorkPaused && s.Saga != "":
		return &button{Label: "View sagas", URL: link("sagas", "saga", s.Saga, "state", "paused")}
	case s.ConsumerKind.IsProjection():
		return &button{Label: "View projection", URL: link("projection", "name", s.Consumer)}
	case s.Consumer != "", p.Kind == overview.WorkerMissing:
		return &button{Label: "View consumers", URL: "#consumers"}
	}
	return nil
}

// NeedsRemedy reports whether fixing p takes more than an action in the console.
func (overviewData) NeedsRemedy(p overview.Problem) bool {
	return p.Suspicion || p.Kind == overview.Unreadable || p.Kind == overview.WorkerMissing || p.Subject.Tenant != "" || p.Subject.Mirror != "" ||
		p.Severity != overview.Info && p.Kind != overview.SagaStuck && p.Kind != overview.DeadLetters && p.Kind != overview.CommandsFailed
}

// capped formats a number of saga instances, with a plus sign if more is set or counting stopped at its limit.
func capped(n int, more bool) string {
	if more || n >= flow.CountsCap {
		return number(n) + "+"
	}
	return number(n)
}

// stat is a tile with one figure.
type stat struct{ Label, Value, Hint, Tone, URL string }

func (d overviewData) Stats() []stat {
	var stuck, open int
	var moreStuck bool
	for _, s := range d.Sagas {
		stuck, open, moreStuck = stuck+s.Stuck, open+s.Running+s.Compensating, moreStuck || s.MoreStuck
	}
	oldest := func(b overview.Backlog) string {
		if b.Count == 0 {
			return "none waiting"
		}
		return "oldest " + duration(b.Age)
	}
	var retrying int64
	for _, c := range d.Consumers {
		retrying += c.Retrying
	}
	letters := oldest(d.DeadLetters)
	if d.DeadLetters.Count == 0 && retrying > 0 {
		letters = plural(retrying, "message") + " being retried"
	}
	return []stat{
		d.ifKnown(overview.PartProcesses, d.commandStat()),
		d.ifKnown(overview.PartConsumers, d.consumerStat()),
		d.ifKnown(overview.PartConsumers, stat{"Outbox age", duration(d.Outbox.Age), formatBacklog(d.Outbox, "message") + " pending", d.tone(overview.OutboxStale), "#consumers"}),
		d.ifKnown(overview.PartConsumers, stat{"Dead letters", number(d.DeadLetters.Count), letters, d.tone(overview.DeadLetters), link("deadletters")}),
		d.ifKnown(overview.PartSagas, stat{"Stuck sagas", capped(stuck, moreStuck), "of " + capped(open, false) + " unfinished", d.tone(overview.SagaStuck), link("sagas", "state", "stuck")}),
		d.ifKnown(overview.PartSagas, stat{"Overdue timers", capped(int(d.OverdueTimers.Count), false), oldest(d.OverdueTimers), d.tone(overview.TimersOverdue), link("schedules")}),
	}
}

// ifKnown keeps a part that could not be read from looking healthy.
func (d overviewData) ifKnown(part overview.Part, s stat) stat {
	if d.Has(part) {
		return s
	}
	return stat{Label: s.Label, Value: "?", Hint: "could not be read", URL: "#headline"}
}

// commandStat shows the share of the commands that have failed or timed out. Refusals are no failures.
func (d overviewData) commandStat() stat {
	s := stat{Label: "Failed commands", Value: "–", Hint: "none ended in 5 min", URL: link("results", "kind", report.CommandWork)}
	var sum report.Counts
	for _, result := range d.Results {
		if result.Kind != report.CommandWork {
			continue
		}
		sum.Add(result.Counts)
		if result.Failing {
			s.Tone = cmp.Or(d.tone(overview.WorkFailing), "warn")
		}
	}
	if sum.Total() > 0 {
		s.Value = overview.Share(sum.Faults(), sum.Total())
		s.Hint = number(sum.Faults()) + " of " + number(sum.Total()) + " in 5 min"
	}
	return s
}

// consumerStat shows the number of running consumers, not the lag, because a dead worker on an idle store has no lag.
func (d overviewData) consumerStat() stat {
	var working, all int
	for _, c := range d.Consumers {
		if c.InService() {
			all++
		}
		if c.Working() {
			working++
		}
	}
	hint := "highest lag " + duration(highestLag(d.Reading).age)
	if working < all {
		hint = number(all-working) + " not running"
	}
	return stat{"Consumers running", number(working) + " of " + number(all), hint,
		d.tone(overview.WorkerMissing, overview.ConsumerStopped, overview.Lagging), "#consumers"}
}

// tone returns the color of the most urgent problem of these kinds.
func (d overviewData) tone(kinds ...overview.Kind) string {
	for _, p := range d.AllAttention() {
		if slices.Contains(kinds, p.Kind) {
			return toneOf(string(p.Severity))
		}
	}
	return ""
}

func findingsPage(ctx context.Context, r *request) (page, error) {
	found, err := findingstore.ListWithErasures(ctx, r.pool, r.schema)
	return page{Template: "findings", Title: "Findings", Data: found,
		Subtitle: "Risks of wrong or lost data. Each App looks for them when it starts, and every hour."}, err
}
