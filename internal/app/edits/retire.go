package edits

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/saga/admin"
)

// Actor and Reason are recorded with the actions that follow an edit.
const (
	Actor  = "development"
	Reason = "the program no longer registers it"
)

const (
	// formerBuildTime exceeds the time for which a killed process on another host counts as running.
	formerBuildTime = 35 * time.Second
	// sagaConsumerVersion is the version of every saga's consumers.
	sagaConsumerVersion = 1
)

// AwaitFormerBuild waits until the build that this one replaces has stopped. Its workers would otherwise apply the old
// folds to the new tables.
func (e *Edit) AwaitFormerBuild(ctx context.Context) error {
	if e.FormerBuild == "" {
		return nil
	}
	deadline := time.Now().Add(formerBuildTime)
	delay := backoff.Exponential{Min: 20 * time.Millisecond, Max: 500 * time.Millisecond}
	for logged := false; ; logged = true {
		process, err := e.formerProcess(ctx)
		if process == "" || err != nil {
			return err
		}
		if !logged {
			e.shapes.Logger.Warn("daybook: development: waiting for the previous build of this program to stop", "process", process)
		}
		if time.Now().After(deadline) || !delay.Sleep(ctx) {
			return errors.Join(fmt.Errorf("the previous build of this program is still running as process %s: stop it, and start again", process), ctx.Err())
		}
	}
}

func (e *Edit) formerProcess(ctx context.Context) (string, error) {
	processes, err := report.Read(ctx, e.shapes.DB, e.shapes.Schema)
	for _, p := range processes {
		if p.State == report.Alive && p.Build == e.FormerBuild && !p.HasExited() {
			return fmt.Sprintf("%d on host %q", p.PID, p.Host), nil
		}
	}
	return "", err
}

// Retire retires the names of some kinds that are gone. One that is still in use is left to a later start.
func (e *Edit) Retire(ctx context.Context, pool *pgxpool.Pool, kinds ...names.Kind) error {
	var remaining []names.Name
	for _, n := range e.own.Gone {
		if n.Kind == names.Aggregate || n.Kind == names.Command || n.Kind == names.Topic || n.Kind == names.Group {
			continue // these have no worker, and their data stays
		}
		if !slices.Contains(kinds, n.Kind) {
			remaining = append(remaining, n)
			continue
		}
		if n.Kind == names.Projection {
			if err := e.warnOfBlockedEvents(ctx, n.Name); err != nil {
				return err
			}
		}
		obstacle, err := retire(ctx, pool, e.shapes.Schema, n)
		if err != nil {
			return err
		}
		if obstacle == "" {
			e.shapes.Logger.Info("daybook: development: retired what the program no longer registers", "kind", n.Kind, "name", n.Name)
			continue
		}
		e.shapes.Logger.Warn("daybook: development: kept what the program no longer registers", "kind", n.Kind, "name", n.Name, "cause", obstacle)
		remaining = append(remaining, n)
	}
	e.own.Gone = remaining
	return nil
}

// warnOfBlockedEvents reports the events of a handler projection that have yet to have their effects. A successor under
// another name only replays them.
func (e *Edit) warnOfBlockedEvents(ctx context.Context, projection string) error {
	builds, err := versions.List(ctx, e.shapes.DB, e.shapes.Schema, projection)
	if active, _ := versions.ActiveOf(builds); !active.IsView() && active.Parked > 0 {
		e.shapes.Logger.Warn("daybook: development: a removed projection had dead letters, so its handlers never send anything for those events",
			"name", projection, "blocked_keys", active.Parked)
	}
	return err
}

// retire returns the obstacle if n cannot be retired now.
func retire(ctx context.Context, pool *pgxpool.Pool, schema string, n names.Name) (obstacle string, err error) {
	switch n.Kind {
	case names.Projection:
		return versions.Remove(ctx, pool, schema, n.Name)
	case names.Mirror:
		if _, err = (mirror.Ref{Store: schema, Name: n.Name}).Remove(ctx, pool); errors.Is(err, mirror.ErrRunning) {
			return "a running process has it", nil
		}
		return "", err
	case names.Saga:
		return retireSaga(ctx, pool, schema, n.Name)
	case names.Job:
		return removeJob(ctx, scheduleadmin.Admin{DB: pool, Schema: schema}, n.Name)
	}
	kind, retired, err := registry.Retire(ctx, pool, schema, n.Name, Actor, Reason)
	if kind != "" && !retired {
		return "a worker still has its lease", err
	}
	return "", err
}

func retireSaga(ctx context.Context, pool *pgxpool.Pool, schema, name string) (obstacle string, err error) {
	consumer, err := registry.Lookup(ctx, pool, registry.Ref{Store: schema, Name: registry.SagaConsumer(name), Version: sagaConsumerVersion})
	if consumer.Kind == "" || err != nil { // the start that would have installed it has failed
		return "", err
	}
	err = admin.Operator{DB: pool, Schema: schema, Actor: Actor, Reason: Reason}.Retire(ctx, name)
	if errors.Is(err, admin.ErrOperatorRefused) {
		return err.Error(), nil
	}
	return "", err
}

func removeJob(ctx context.Context, schedules scheduleadmin.Admin, job string) (obstacle string, err error) {
	plan, err := schedules.Plan(ctx, scheduleadmin.Request{Verb: scheduleadmin.Remove, Job: job})
	if err == nil {
		_, err = schedules.Apply(ctx, plan, Actor, Reason)
	}
	switch {
	case errors.Is(err, scheduleadmin.ErrNotFound):
		return "", nil
	case errors.Is(err, scheduleadmin.ErrRefused):
		return err.Error(), nil
	}
	return "", err
}

// Revive lets a retired saga continue with the events after head. It skips the earlier ones, for which another saga may
// have sent the same commands under another name.
func Revive(ctx context.Context, pool *pgxpool.Pool, schema, saga string, head eventstore.Position) error {
	events := registry.Ref{Store: schema, Name: registry.SagaConsumer(saga), Version: sagaConsumerVersion}
	replies := registry.Ref{Store: schema, Name: registry.SagaReplies(saga), Version: sagaConsumerVersion}
	return pgsql.Transact(ctx, pool, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
		for _, ref := range []registry.Ref{events, replies} {
			if err := registry.SetPaused(ctx, tx, ref, false, ""); err != nil {
				return err
			}
		}
		if err := registry.Reset(ctx, tx, events, head); err != nil {
			return err
		}
		return registry.AllowAnySource(ctx, tx, events)
	})
}
