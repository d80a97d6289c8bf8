package daybook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/ops/overview"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/privacy/personal"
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
// wait for any other command that is being retried, which can take 15 minutes by default.
//
// WaitIdle fails if a consumer has stopped or has a parked dead letter, or if a rebuild is blocked. If ctx ends first,
// the error names the pending work, and its cause if `daybook status` knows one.
func (a *App) WaitIdle(ctx context.Context) error {
	poll := backoff.Exponential{Min: 4 * time.Millisecond, Max: 100 * time.Millisecond}
	var last string
	if err := a.retrySwitches(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	for {
		pending, err := a.pendingWork(ctx)
		if err == nil && pending == "" {
			return nil
		}
		if err != nil && ctx.Err() == nil {
			return err
		}
		last = cmp.Or(pending, last)
		if !poll.Sleep(ctx) {
			if strings.HasPrefix(last, "dispatcher ") { // only the process with the lease knows the cause without a query
				last += a.describeRetry(ctx)
			}
			return fmt.Errorf("daybook: not idle: %s: %w", a.explainPending(ctx, last), ctx.Err())
		}
	}
}

// explainPending adds the cause that the store's status shows to a description of pending work. ctx has already ended.
func (a *App) explainPending(ctx context.Context, pending string) string {
	if pending == "" {
		return "the database has not answered"
	}
	ctx, cancel := a.latency.WithTimeout(context.WithoutCancel(ctx), statusTimeout)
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
			name, symptom, found := strings.Cut(pending, strconv.Quote(w.Name))
			if found && p.State == report.Alive && w.Failing() && (strings.HasPrefix(symptom, noWorker) || strings.HasPrefix(symptom, behind)) {
				return fmt.Sprintf("%s%q is failing: %s", name, w.Name, w.LastError.Error)
			}
		}
	}
	if reading.Log.Stall >= 100*time.Millisecond { // every append is a blocker for a moment
		if blocker, held, _ := r.store.Blocker(ctx); held && !strings.Contains(pending, "holds the head") {
			return blocker.String() + "; meanwhile " + pending
		}
	}
	if problem := firstBlockingProblem(reading); problem != nil {
		return pending + "; the status reports: " + strings.TrimSuffix(problem.Reason, ".")
	}
	return pending
}

// The symptoms of a consumer whose cause only the workers' reports show.
const noWorker, behind = " has no worker", " is up to"

// pendingWork describes one piece of unfinished work, or returns "".
func (a *App) pendingWork(ctx context.Context) (string, error) {
	r, err := a.open(ctx)
	if err != nil {
		return "", err
	}
	status, err := r.store.Status(ctx)
	if err != nil {
		return "", err
	}
	// The dispatcher and the relay appear in the status only after their first run.
	unseen := map[string]bool{"dispatcher": r.dispatcher != nil, "relay": a.wiring.publishes}
	var pending string
	for _, c := range status.Consumers {
		if a.hasConsumer(r, c) {
			delete(unseen, c.Kind)
			work, err := a.consumerWork(ctx, r, c)
			if err != nil {
				return "", err
			}
			if work != "" && (pending == "" || c.Reason == registry.NeedsNewerCode) { // report this cause first: it also delays other segments
				pending = work
			}
		}
	}
	for kind, expected := range unseen {
		if expected {
			pending = cmp.Or(pending, "the "+kind+" has never run: start a process with the Workers role")
		}
	}
	rebuild, err := a.rebuildWork(ctx, r)
	if err != nil {
		return "", err
	}
	if pending = cmp.Or(pending, rebuild); pending == "" && r.sagas != nil {
		pending, err = r.sagas.Pending(ctx)
	}
	if pending == "" && err == nil {
		pending, err = a.finishErasures(ctx, r)
	}
	if pending == "" && err == nil {
		pending, err = a.finishTagging(ctx)
	}
	if pending != "" || err != nil {
		return pending, err
	}
	// Work passes between consumers through the log. If the queries above missed any, the head of the log has moved.
	after, err := r.store.Status(ctx)
	switch {
	case err != nil:
		return "", err
	case after.Blocker != nil:
		return after.Blocker.String(), nil
	case after.SafeHead != status.SafeHead || after.Highest.After(after.SafeHead):
		return "events are still being appended", nil
	}
	return "", nil
}

// hasConsumer reports whether c belongs to this App, and not to an old version or another application.
func (a *App) hasConsumer(r *runtime, c postgres.ConsumerStatus) bool {
	switch c.Kind {
	case "dispatcher":
		return r.dispatcher != nil
	case "relay":
		return a.wiring.publishes
	case "saga":
		return slices.ContainsFunc(a.wiring.sagas, func(d saga.Definition) bool {
			return c.Consumer == "saga-"+d.Name() || c.Consumer == saga.ReplyTopic(d.Name())
		})
	}
	return slices.ContainsFunc(a.wiring.async, func(p projection.Definition) bool {
		ref := p.ConsumerRef()
		return ref.Name == c.Consumer && ref.Version == c.Version
	})
}

// consumerWork describes the unfinished work of one consumer. Work that needs an operator is an error.
func (a *App) consumerWork(ctx context.Context, r *runtime, c postgres.ConsumerStatus) (string, error) {
	name := fmt.Sprintf("%s %q", c.Kind, c.Consumer)
	switch {
	case c.State == "stopped":
		return "", fmt.Errorf("daybook: %s has stopped: %s", name, c.Reason)
	case c.Parked > 0:
		return a.blockedWork(ctx, name, c)
	case c.Positions == 0, c.Oldest.IsZero() && !c.Applied.IsZero(): // a consumer's topic is unknown until it has started
		return "", nil
	case c.State == "paused":
		return name + " is paused", nil
	case c.Reason == registry.NeedsNewerCode:
		return name + " is " + c.Reason, nil
	case c.Kind == "dispatcher":
		if waits, err := r.dispatcher.OnlyStepsWait(ctx); waits || err != nil {
			return "", err
		}
		if h := r.dispatcher.Health(ctx); h.State == "degraded" { // with or without the lease
			return h.Reason, nil
		}
		if c.Owner == "" {
			return name + noWorker + ": check Config.Roles, that App.Run is active, and the workers' logs for a command without a handler", nil
		}
	case c.Owner == "":
		return name + noWorker + ": check Config.Roles, and that App.Run is active", nil
	}
	return fmt.Sprintf("%s%s %d events behind", name, behind, c.Positions), nil
}

// describeRetry returns a clause that names the oldest command that is being retried. It returns "" if
// there is none, or if the database does not answer soon. ctx has already ended.
func (a *App) describeRetry(ctx context.Context) string {
	ctx, cancel := a.latency.WithTimeout(context.WithoutCancel(ctx), 250*time.Millisecond)
	defer cancel()
	var commandType, id, reason string
	var data []byte
	if a.pool.QueryRow(ctx, pgsql.Expand(oldestRetrySQL, a.cfg.Schema)).Scan(&commandType, &id, &reason, &data) != nil {
		return ""
	}
	return fmt.Sprintf("; command %q %s is being retried: %s", commandType, id, personal.LoggableRetry(data, reason))
}

const oldestRetrySQL = `
SELECT o.type, o.id::text, o.reason, m.data FROM {schema}.outbox m,
       LATERAL (SELECT * FROM {schema}.operations o WHERE o.id = m.id AND o.failures > 0 AND o.finished_at IS NULL LIMIT 1) o
 WHERE m.topic = 'commands' AND m.first_position > (SELECT min(floor) FROM {schema}.segments WHERE consumer = 'commands' AND version = 1)
 ORDER BY m.first_position LIMIT 1`

// blockedWork describes a consumer's first dead letter. It returns an error if the dead letter needs an operator.
func (a *App) blockedWork(ctx context.Context, name string, c postgres.ConsumerStatus) (string, error) {
	letters, err := deadletter.New(a.pool, a.cfg.DeadLetters)
	if err != nil {
		return "", err
	}
	page, err := letters.List(ctx, deadletter.Filter{Consumer: c.Consumer, Version: c.Version, Limit: 1})
	if err != nil || len(page.Letters) == 0 {
		return name + " is resuming a blocked key", err
	}
	l := page.Letters[0]
	failure := fmt.Sprintf("%s failed at %q of key %q: %s", name, l.Type, l.Sequence, l.Error)
	if l.State == deadletter.Parked {
		ref := registry.Ref{Store: a.cfg.Schema, Name: c.Consumer, Version: c.Version}
		if needs, err := versions.NeedsOperator(ctx, a.pool, ref, l.Sequence); !needs {
			return failure, err
		}
		redrive := safetext.Command("daybook deadletter redrive %s", l.ID)
		if ref.Store != pgsql.DefaultSchema {
			redrive = safetext.Command("daybook deadletter redrive %s --schema %s", l.ID, ref.Store)
		}
		return "", errors.New("daybook: " + failure + ": fix the cause, then run `" + redrive + "`")
	}
	return failure, nil
}
