package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/ops/progress"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// WaitIdle waits until the registered projections and sagas, asynchronous commands and the relay have nothing left to
// do, in whichever process they run. It is meant for tests and batch jobs. Under steady traffic, wait for a consistency
// token instead.
//
// It also waits for erasures, the tagging of history, rebuilds, and the switch to a rebuilt version unless that switch
// is manual. It does not wait for timers that are not yet due, scheduled jobs, or messages on their way to an inbox. A
// command that waits under its saga step's Retry counts as such a timer, and so do the commands behind it. WaitIdle does
// wait for any other command: one that is being retried, which can take 15 minutes by default, and one that waits for a
// limit, an open circuit breaker, a handler, or the end of a pause.
//
// WaitIdle fails if a consumer has stopped or has a parked dead letter, or if a rebuild is blocked. If ctx ends first,
// the error names the pending work, and its cause if `daybook status` knows one. It also fails if a saga's reaction to a
// timer has failed, and its retry waits for a Config.Clock that has stood still for two seconds.
func (a *App) WaitIdle(ctx context.Context) error {
	return a.waitIdle(ctx, a.failedTimerWork())
}

// timerCheck returns the timers' work that a wait includes, beyond the due timers of sagas.
type timerCheck func(context.Context) (progress.Work, error)

func (a *App) waitIdle(ctx context.Context, timerWork timerCheck) error {
	ctx = WithTenant(ctx, "") // the wait covers all tenants, also on a shard that does not serve the caller's
	poll := backoff.Exponential{Min: 4 * time.Millisecond, Max: 100 * time.Millisecond}
	var last progress.Work
	if err := a.retrySwitches(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	for {
		pending, err := a.pendingWork(ctx, timerWork)
		if err == nil && pending == noWork {
			return nil
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
		last = cmp.Or(pending, last)
		if !poll.Sleep(ctx) {
			return fmt.Errorf("daybook: not idle: %s: %w", a.explainPending(ctx, last), ctx.Err())
		}
	}
}

var noWork progress.Work

// otherWork wraps a description of work that belongs to no consumer. An empty text means that there is none.
func otherWork(text string, err error) (progress.Work, error) {
	if text == "" {
		return noWork, err
	}
	return progress.Work{Kind: progress.Other, Detail: text}, err
}

func consumerName(w progress.Work) string {
	return fmt.Sprintf("%s %q", w.ConsumerKind, w.Consumer.Name)
}

// describeWork words the work that WaitIdle waits for.
func describeWork(w progress.Work) string {
	switch name := consumerName(w); {
	case w.Kind == progress.Behind:
		return fmt.Sprintf("%s is up to %d events behind", name, w.Count)
	case w.Kind == progress.Queued:
		return name + " has unfinished commands"
	case w.Kind == progress.Halted:
		return name + " is " + w.Detail
	case w.Kind == progress.Retrying:
		return name + " " + cmp.Or(w.Detail, "is resuming a blocked key")
	case w.Kind == progress.NoWorker && w.ConsumerKind == registry.Dispatcher:
		return name + " has no worker: check Config.Roles, that App.Run is active, and the workers' logs for a command without a handler"
	case w.Kind == progress.NoWorker:
		return name + " has no worker: check Config.Roles, and that App.Run is active"
	}
	return w.Detail
}

// explainPending describes pending work, with the cause that the store's status shows. ctx has already ended.
func (a *App) explainPending(ctx context.Context, work progress.Work) string {
	if work == noWork {
		return "the database has not answered"
	}
	pending := describeWork(work)
	if work.ConsumerKind == registry.Dispatcher {
		pending += a.explainCommands(ctx, work.Kind != progress.Other) // the dispatcher's health names a retry itself
	}
	ctx, cancel := a.latency.WithTimeout(context.WithoutCancel(ctx), overview.StatusTimeout)
	defer cancel()
	r, err := a.open(ctx)
	if err != nil {
		return pending
	}
	reading, err := overview.Read(ctx, a.healthDB(r), a.cfg.Schema)
	if err != nil {
		return pending
	}
	// A failing worker gives up its lease between attempts. It becomes a problem of the status only after a grace period.
	for _, p := range reading.Processes {
		for _, w := range p.Workers {
			if p.State == report.Alive && w.Name == work.Consumer.Name && w.Failing() && slices.Contains([]progress.WorkKind{progress.NoWorker, progress.Behind, progress.Queued}, work.Kind) {
				return consumerName(work) + " is failing: " + w.LastError.Error
			}
		}
	}
	if reading.Log.Stall >= 100*time.Millisecond { // every append is a blocker for a moment
		if blocker, held, _ := r.store.Blocker(ctx); held && work.Kind != progress.HeadHeld {
			return blocker.String() + "; meanwhile " + pending
		}
	}
	if problem := overview.FirstBlockingProblem(reading); problem != nil {
		return pending + "; the status reports: " + strings.TrimSuffix(problem.Reason, ".")
	}
	return pending
}

// pendingWork returns one piece of unfinished work, or noWork.
func (a *App) pendingWork(ctx context.Context, timerWork timerCheck) (progress.Work, error) {
	r, err := a.open(ctx)
	if err != nil {
		return noWork, err
	}
	status, err := r.store.Status(ctx)
	if err != nil {
		return noWork, err
	}
	// The dispatcher and the relay appear in the status only after their first run.
	unseen := map[registry.Kind]bool{registry.Dispatcher: r.dispatcher != nil, registry.Relay: a.wiring.Publishes}
	var pending progress.Work
	for _, c := range status.Consumers {
		if a.hasConsumer(r, c) {
			delete(unseen, registry.Kind(c.Kind))
			work, err := a.consumerWork(ctx, r, c)
			if err != nil {
				return noWork, err
			}
			if work != noWork && (pending == noWork || c.Reason == registry.NeedsNewerCode) { // report this cause first: it also delays other segments
				pending = work
			}
		}
	}
	for kind, expected := range unseen {
		if expected {
			pending = cmp.Or(pending, progress.Work{Kind: progress.Other, Detail: "the " + string(kind) + " has never run: start a process with the Workers role"})
		}
	}
	rebuild, err := otherWork(a.rebuildWork(ctx, r))
	if err != nil {
		return noWork, err
	}
	pending = cmp.Or(pending, rebuild)
	if pending == noWork && r.sagas != nil {
		pending, err = otherWork(r.sagas.Pending(ctx))
	}
	if pending == noWork && err == nil {
		pending, err = timerWork(ctx)
	}
	if pending == noWork && err == nil {
		pending, err = otherWork(a.finishErasures(ctx, r))
	}
	if pending == noWork && err == nil {
		pending, err = otherWork(a.finishTagging(ctx))
	}
	if pending != noWork || err != nil {
		return pending, err
	}
	// Work passes between consumers through the log. If the queries above missed any, the head of the log has moved.
	after, err := r.store.Status(ctx)
	switch {
	case err != nil:
		return noWork, err
	case after.Blocker != nil:
		return progress.Work{Kind: progress.HeadHeld, Detail: after.Blocker.String()}, nil
	case after.SafeHead != status.SafeHead || after.Highest.After(after.SafeHead):
		return otherWork("events are still being appended", nil)
	}
	return noWork, nil
}

// hasConsumer reports whether c belongs to this App, and not to an old version or another application.
func (a *App) hasConsumer(r *runtime, c postgres.ConsumerStatus) bool {
	switch registry.Kind(c.Kind) {
	case registry.Dispatcher:
		return r.dispatcher != nil
	case registry.Relay:
		return a.wiring.Publishes
	case registry.Saga:
		name, _ := registry.SagaOf(c.Consumer)
		return slices.ContainsFunc(a.wiring.Sagas, func(d saga.Definition) bool { return d.Name() == name })
	}
	return slices.ContainsFunc(a.wiring.Async, func(p projection.Definition) bool {
		ref := p.ConsumerRef()
		return ref.Name == c.Consumer && ref.Version == c.Version
	})
}

// consumerWork returns the unfinished work of one consumer. Work that needs an operator is an error.
func (a *App) consumerWork(ctx context.Context, r *runtime, c postgres.ConsumerStatus) (progress.Work, error) {
	w := progress.Work{
		Kind: progress.Behind, Consumer: registry.Ref{Store: a.cfg.Schema, Name: c.Consumer, Version: c.Version}, ConsumerKind: registry.Kind(c.Kind),
		Count: c.Positions,
	}
	if w.ConsumerKind == registry.Dispatcher {
		if waiting, err := a.hasWaitingCommands(ctx, r); err != nil {
			return noWork, err
		} else if waiting {
			w.Kind = progress.Queued
		}
	}
	behind := c.Positions > 0 && (!c.Oldest.IsZero() || c.Applied.IsZero()) // a consumer's topic is unknown until it has started
	unfinished := behind || w.Kind == progress.Queued
	if c.Owner == "" {
		w.Kind = progress.NoWorker
	}
	switch {
	case c.State == "stopped":
		return noWork, fmt.Errorf("daybook: %s has stopped: %s", consumerName(w), c.Reason)
	case c.Parked > 0:
		return a.blockedWork(ctx, w)
	case !unfinished:
		return noWork, nil
	case c.State == "paused":
		w.Kind = progress.Halted
		w.Detail = c.State
	case c.Reason == registry.NeedsNewerCode:
		w.Kind = progress.Halted
		w.Detail = c.Reason
	case w.ConsumerKind == registry.Dispatcher:
		if waits, err := r.dispatcher.OnlyStepsWait(ctx); waits || err != nil {
			return noWork, err
		}
		if h := r.dispatcher.Health(ctx); h.State == "degraded" { // with or without the lease
			w.Kind = progress.Other
			w.Detail = h.Reason
		}
	}
	return w, nil
}

// blockedWork turns w into the work of its consumer's first dead letter. It returns an error if the dead letter needs an operator.
func (a *App) blockedWork(ctx context.Context, w progress.Work) (progress.Work, error) {
	w.Kind = progress.Retrying
	ref := w.Consumer
	letters, err := deadletter.New(a.pool, a.cfg.DeadLetters)
	if err != nil {
		return noWork, err
	}
	page, err := letters.List(ctx, deadletter.Filter{Consumer: ref.Name, Version: ref.Version, Limit: 1})
	if err != nil || len(page.Letters) == 0 {
		return w, err
	}
	l := page.Letters[0]
	w.Detail = fmt.Sprintf("failed at %q of key %q: %s", l.Type, l.Sequence, l.Error)
	if l.State == deadletter.Parked {
		if needs, err := versions.NeedsOperator(ctx, a.pool, ref, l.Sequence); !needs {
			return w, err
		}
		redrive := safetext.Command("daybook deadletter redrive %s", l.ID)
		if ref.Store != pgsql.DefaultSchema {
			redrive = safetext.Command("daybook deadletter redrive %s --schema %s", l.ID, ref.Store)
		}
		return noWork, errors.New("daybook: " + describeWork(w) + ": fix the cause, then run `" + redrive + "`")
	}
	return w, nil
}

// finishErasures waits for unfinished erasures, and describes them as pending work. It returns "" if there were none.
func (a *App) finishErasures(ctx context.Context, r *runtime) (work string, _ error) {
	var pending bool // checked first, so that an App without erasures needs no connection for them
	const sql = "SELECT EXISTS (" + versions.PendingErasuresSQL + ")"
	if err := a.healthDB(r).QueryRow(ctx, pgsql.Expand(sql, a.cfg.Schema)).Scan(&pending); !pending {
		return "", err
	}
	for status, err := range a.Erasures().All(ctx) {
		if err == nil && !status.Complete() {
			work = "an erasure is pending: see `daybook erasure list`"
			_, err = a.Erasures().Forget(ctx, status.Request)
		}
		if err != nil {
			return work, err
		}
	}
	return work, nil
}
