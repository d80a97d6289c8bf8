package console

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/ops/sagatools"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/outbox/deadletter"
	projections "github.com/daybook-go/daybook/projection/admin"
	sagas "github.com/daybook-go/daybook/saga/admin"
)

// activity is a row in the history of operator actions. Target is empty on the target's own page.
type activity struct {
	At                    time.Time
	Actor, Action, Reason string
	Target, URL           string
	State, Result         string
}

const waitsForWorker = "No worker is running, so it waits until one starts."

func newest(all []activity, limit int) []activity {
	slices.SortStableFunc(all, func(a, b activity) int { return b.At.Compare(a.At) })
	return all[:min(len(all), limit)]
}

func activityPage(ctx context.Context, r *request) (page, error) {
	all, err := deadLetterActivity(ctx, r, "")
	if err != nil {
		return page{}, err
	}
	commands, err := commandActivity(ctx, r, uuid.Nil)
	if r.omitCommands(err) != nil {
		return page{}, err
	}
	all = append(all, commands...)
	schedules, err := scheduleActivity(ctx, r, "", "")
	if err != nil {
		return page{}, err
	}
	all = append(all, schedules...)
	actions, err := projections.New(r.pool, r.schema).History(ctx, "")
	if err != nil {
		return page{}, err
	}
	for _, a := range actions {
		entry := projectionActivity(a)
		entry.Target, entry.URL = "projection "+a.Name, link("projection", "name", a.Name)
		if name, ok := strings.CutPrefix(a.Name, mirror.HistoryPrefix); ok {
			entry.Target, entry.URL = "mirror "+name, link("mirror", "name", name)
		}
		all = append(all, entry)
	}
	plans, err := sagas.Plans(ctx, r.pool, "", false, sagas.InSchema(r.schema))
	for _, p := range plans {
		entry := activity{
			At: p.CreatedAt, Actor: p.Actor, Action: p.Action + " " + sagatools.StepText(p.Step, p.NoEffect), Reason: p.Reason, Target: p.Selection, URL: link("sagas", "saga", p.Saga),
			State: p.State, Result: fmt.Sprintf("Applied to %d of %s.", p.Done, plural(p.Items, "instance")),
		}
		// The selection of one instance quotes its key, cut to 100 characters.
		if key, err := strconv.Unquote(strings.TrimPrefix(p.Selection, fmt.Sprintf("saga %q, ", p.Saga))); err == nil && len(key) < 100 {
			entry.Target, entry.URL = p.Saga+" "+key, link("saga", "saga", p.Saga, "key", key)
		}
		if p.Waits != "" {
			entry.State, entry.Result = "waiting", waitsForWorker
		} else if p.Refused == p.Items {
			entry.State = "refused"
		}
		all = append(all, entry)
	}
	return page{Template: "activity", Title: "Activity", Data: newest(all, 100),
		Subtitle: "The latest 100 operator actions on sagas, commands, projections, mirrors, schedules and dead letters, from the console, the CLI and Go code."}, err
}

func projectionActivity(a projections.Action) activity {
	if startsBuild(a) && (a.State == "" || a.Scope == "everything") { // the history does not record how a build ends
		a.State = "requested"
	}
	if a.Scope != "" {
		a.Action += " (" + a.Scope + ")"
	}
	if a.Version != 0 {
		a.Action += fmt.Sprint(" v", a.Version)
	}
	return activity{At: a.At, Actor: a.Actor, Action: a.Action, Reason: a.Reason, State: a.State}
}

// deadLetterActivity returns the redrives and discards of a consumer, or of all.
func deadLetterActivity(ctx context.Context, r *request, consumer string) (all []activity, err error) {
	plans, err := r.deadLetters().Plans(ctx, consumer, false)
	if err != nil {
		return nil, err
	}
	for _, p := range plans {
		entry := redriveActivity(p)
		entry.Target, entry.URL = plural(p.Items, "dead letter")+" of "+p.Consumer, link("deadletters", "consumer", p.Consumer)
		all = append(all, entry)
	}
	actions, err := letteradmin.History(ctx, r.deadLetters(), consumer)
	for _, a := range actions {
		entry := activity{At: a.At, Actor: a.Actor, Action: a.What, Reason: a.Reason, State: "done", Target: a.Consumer, URL: link("deadletters", "consumer", a.Consumer)}
		if a.Letter != uuid.Nil {
			entry.Target, entry.URL = "1 dead letter of "+a.Consumer, link("deadletter", "id", a.Letter)
		}
		all = append(all, entry)
	}
	return all, err
}

func redriveActivity(p deadletter.Plan) activity {
	a := activity{At: p.CreatedAt, Actor: p.Actor, Action: "redrive", Reason: p.Reason, State: p.State, Result: fmt.Sprintf("%d of %d succeeded", p.Succeeded, p.Items)}
	if p.Failed > 0 {
		a.Result += fmt.Sprintf(", %d failed again", p.Failed)
	}
	switch a.Result += "."; {
	case p.ETA == bulk.NoWorkerETA(p.Consumer, p.Version), p.ETA == bulk.NotInstalledETA(p.Consumer, p.Version):
		a.State, a.Result = "waiting", a.Result+" "+waitsForWorker
	case !p.Settled():
		a.State = "running"
	case p.Failed > 0:
		a.State = "failed"
	}
	return a
}
