package idle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/ops/letteradmin"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

var noWork progress.Work

// otherWork wraps a description of work that belongs to no consumer. An empty text means that there is none.
func otherWork(text string, err error) (progress.Work, error) {
	if text == "" {
		return noWork, err
	}
	return progress.Work{Kind: progress.Other, Detail: text}, err
}

// pendingWork returns one piece of unfinished work, or noWork. While there is any, it keeps all consumers of the program
// from resting, because work passes between them.
func (load *Workload) pendingWork(ctx context.Context, asker *demand.Asker, timerWork timerCheck) (progress.Work, error) {
	status, err := load.Store.Status(ctx)
	if err != nil {
		return noWork, err
	}
	work, err := load.workAt(ctx, status, timerWork)
	var names []string
	for _, c := range status.Consumers {
		if load.hasConsumer(c) {
			names = append(names, c.Consumer)
		}
	}
	if work != noWork && len(names) > 0 {
		asker.DB, asker.Schema = load.Background, load.Schema
		asker.Epoch = status.Epoch.Epoch
		asker.Attend(ctx, demand.Briefly, slices.Compact(names)...)
	}
	return work, err
}

// workAt returns one piece of the work that was unfinished at the time of status, or has begun since.
func (load *Workload) workAt(ctx context.Context, status postgres.Status, timerWork timerCheck) (progress.Work, error) {
	// The dispatcher and the relay appear in the status only after their first run.
	unseen := map[registry.Kind]bool{registry.Dispatcher: load.Dispatcher != nil, registry.Relay: load.Program.Publishes}
	var pending progress.Work
	for _, c := range status.Consumers {
		if load.hasConsumer(c) {
			delete(unseen, registry.Kind(c.Kind))
			work, err := load.consumerWork(ctx, c)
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
	rebuild, err := otherWork(load.rebuildWork(ctx))
	if err != nil {
		return noWork, err
	}
	pending = cmp.Or(pending, rebuild)
	if pending == noWork && load.Sagas != nil {
		pending, err = otherWork(load.Sagas.Pending(ctx))
	}
	if pending == noWork && err == nil {
		pending, err = timerWork(ctx, load)
	}
	if pending == noWork && err == nil {
		pending, err = otherWork(load.finishErasures(ctx))
	}
	if pending == noWork && err == nil {
		pending, err = otherWork(load.finishTagging(ctx))
	}
	if pending == noWork && err == nil {
		pending, err = otherWork(load.mirrorWork(ctx, status))
	}
	if pending != noWork || err != nil {
		return pending, err
	}
	// Work passes between consumers through the log. If the queries above missed any, the head of the log has moved.
	after, err := load.Store.Status(ctx)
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

// hasConsumer reports whether c belongs to the program, and not to an old version or another application.
func (load *Workload) hasConsumer(c postgres.ConsumerStatus) bool {
	switch registry.Kind(c.Kind) {
	case registry.Dispatcher:
		return load.Dispatcher != nil
	case registry.Relay:
		return load.Program.Publishes
	case registry.Saga:
		name, _ := registry.SagaOf(c.Consumer)
		return slices.ContainsFunc(load.Program.Sagas, func(d saga.Definition) bool { return d.Name() == name })
	}
	return slices.ContainsFunc(load.Program.Async, func(p projection.Definition) bool {
		ref := p.ConsumerRef()
		return ref.Name == c.Consumer && ref.Version == c.Version
	})
}

// consumerWork returns the unfinished work of one consumer. Work that needs an operator is an error.
func (load *Workload) consumerWork(ctx context.Context, c postgres.ConsumerStatus) (progress.Work, error) {
	w := progress.Work{
		Kind: progress.Behind, Consumer: registry.Ref{Store: load.Schema, Name: c.Consumer, Version: c.Version}, ConsumerKind: registry.Kind(c.Kind),
		Count: c.Positions,
	}
	if w.ConsumerKind == registry.Dispatcher {
		if waiting, err := load.hasWaitingCommands(ctx); err != nil {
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
		return load.blockedWork(ctx, w)
	case !unfinished:
		return noWork, nil
	case c.State == "paused":
		w.Kind = progress.Halted
		w.Detail = c.State
	case c.Reason == registry.NeedsNewerCode:
		w.Kind = progress.Halted
		w.Detail = c.Reason
	case w.ConsumerKind == registry.Dispatcher:
		if waits, err := load.Dispatcher.OnlyStepsWait(ctx); waits || err != nil {
			return noWork, err
		}
		if h := load.Dispatcher.Health(ctx); h.State == "degraded" { // with or without the lease
			w.Kind = progress.Other
			w.Detail = h.Reason
		}
	}
	return w, nil
}

// blockedWork turns w into the work of its consumer's first dead letter. It returns an error if the dead letter needs an operator.
func (load *Workload) blockedWork(ctx context.Context, w progress.Work) (progress.Work, error) {
	w.Kind = progress.Retrying
	ref := w.Consumer
	letters, err := letteradmin.New(load.Pool, load.DeadLetters)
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
		if needs, err := versions.NeedsOperator(ctx, load.Pool, ref, l.Sequence); !needs {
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
func (load *Workload) finishErasures(ctx context.Context) (work string, _ error) {
	var pending bool // checked first, so that an App without erasures needs no connection for them
	const sql = "SELECT EXISTS (" + versions.PendingErasuresSQL + ") OR " + versions.AnyOutdatedSQL
	if err := load.Background.QueryRow(ctx, pgsql.Expand(sql, load.Schema)).Scan(&pending); !pending {
		return "", err
	}
	erasures := erasing.New(load.Pool, load.Schema)
	for status, err := range erasures.All(ctx) {
		if err == nil && !status.Complete() {
			work = "an erasure is pending: see `daybook erasure list`"
			_, err = erasures.Await(ctx, status.Request)
		}
		if err != nil {
			return work, err
		}
	}
	return work, nil
}

// finishTagging tags stored events. It describes the pending work if another process is doing so.
func (load *Workload) finishTagging(ctx context.Context) (work string, _ error) {
	if !load.Tags.Declares() {
		return "", nil
	}
	if behind, err := load.Tags.Backfill(ctx, ""); behind == "" || err != nil {
		return "", err
	}
	return "stored events are being tagged", nil
}

// mirrorWork describes what the target of one of the program's mirrors lacks. It leaves out the mirrors of inactive versions.
func (load *Workload) mirrorWork(ctx context.Context, status postgres.Status) (work string, _ error) {
	for _, m := range load.Program.Mirrors {
		ref := mirror.Ref{Store: load.Schema, Name: m.Name()}
		active, _, err := ref.ActiveVersion(ctx, load.Background)
		if err != nil {
			return "", fmt.Errorf("daybook: mirror %q: %w", ref.Name, err)
		} else if active != m.View().ConsumerRef().Version {
			continue
		}
		lack, err := mirror.Query{Store: ref.Store, Mirror: ref.Name}.Lacking(ctx, load.Background)
		if lack.Mirror != "" || err != nil {
			ref.Hurry(ctx, &demand.Asker{DB: load.Background, Schema: load.Schema, Epoch: status.Epoch.Epoch})
			return lack.String(), err
		}
	}
	return "", nil
}
