package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

const (
	// maxPlanItems bounds the instances of one plan.
	maxPlanItems = 100_000
	// Limits in bytes of the values stored with a plan.
	maxActor   = 200
	maxReason  = 4000
	maxPayload = 1 << 20
	// maxName has room for flow.LateStep, the name of a step, the key of a child and that of an item.
	maxName = 512
)

// Operator applies actions to instances. Each action stores a [Plan] of at most 100,000 instances, which the saga's
// managers execute with one transaction per instance. Nothing happens while no manager runs. The selection is fixed
// when the plan is stored. An instance may still refuse the action when it is applied; see [PlanItem].
//
// DB, Actor and Reason are required. An Operator is safe for concurrent use if DB is.
type Operator struct {
	DB DB
	// Actor and Reason say who acts and why. They are stored with the plan and in each instance's history.
	Actor, Reason string
	// Schema is the PostgreSQL schema of the store. The default is "daybook".
	Schema string
	// Rate limits the instances processed per second. Zero means no limit.
	Rate float64
	// Expect is the most instances that the selection may match, typically the count from [Operator.Preview]. If it
	// matches more, the action is refused. Zero means any number.
	Expect int

	//lint:ignore U1000 inner.Of reads it.
	internalsPart
}

// Retry runs a step now. A command that is awaiting its answer is sent again with the same ID. A failed or stuck
// command skips its backoff, and keeps its ID if its handler may have had an effect that was not undone. If step is empty,
// Retry uses the stuck or awaited step. It also repeats a failed buffered input, and reactivates timers that have used up their attempts.
//
// For a step with items, "reserve:tea" names one item. "reserve" retries all that have not finished. Likewise,
// "label:acme" names the step of one child, "label" that step in all children, "seller:acme" all steps of one child, and
// "seller" those of all children.
func (o Operator) Retry(ctx context.Context, s Selection, step string) (Plan, error) {
	return o.createPlan(ctx, s, flow.ActionRetry, step, store.PlanArguments{})
}

// HandAnswer is a step's result that an operator supplies manually.
type HandAnswer struct {
	// Refused reports that the step definitely did not happen. The step is not retried.
	Refused bool
	// Type is the wire name of one of the step's declared answer events, and Payload is that event as JSON. The event
	// is folded into the state. If both are empty, the state is unchanged.
	//
	// A saga.Call with a fold needs its result instead: set Type to "result", and Payload to the result as JSON.
	Type    string
	Payload json.RawMessage
}

// Answer records a step as done or refused. Use it when the real result is known and the answer will never arrive.
// For a step with items, name one item, or the step for all of its stuck items. The names of children work as for
// [Operator.Retry], and cover the stuck steps.
func (o Operator) Answer(ctx context.Context, s Selection, step string, a HandAnswer) (Plan, error) {
	payload := string(a.Payload)
	if err := cmp.Or(
		check.Required("step", step, maxName, "name the step that the answer is for"),
		check.That(a.Type != "" || payload == "", "HandAnswer.Type", "", "is empty, but Payload is set", "name the type of the event"),
		check.That(a.Type == "" || payload != "", "HandAnswer.Payload", "", "is empty, but Type is set", "give the event as JSON"),
		check.That(payload == "" || json.Valid(a.Payload), "HandAnswer.Payload", payload, "is not valid JSON", "give the event as JSON"),
		check.Text("HandAnswer.Payload", payload, maxPayload, "append the answer to the store as an ordinary event instead"),
		check.Text("HandAnswer.Type", a.Type, maxName, "name the type of the event"),
	); err != nil {
		return Plan{}, err
	}
	return o.createPlan(ctx, s, flow.ActionAnswer, step, store.PlanArguments{Refused: a.Refused, Type: a.Type, Payload: a.Payload})
}

// Cancel compensates instances. An instance that is past its pivot refuses. A failing buffered input is skipped.
// A flow without a ReactCancel refuses unless it is stuck. It then ends, and nothing is undone.
func (o Operator) Cancel(ctx context.Context, s Selection) (Plan, error) {
	return o.createPlan(ctx, s, flow.ActionCancel, "", store.PlanArguments{})
}

// MarkUndone records that a step was compensated manually. For a step with items, name one item, or the step for all of
// its stuck items.
func (o Operator) MarkUndone(ctx context.Context, s Selection, step string) (Plan, error) {
	if step == "" {
		return Plan{}, check.Invalid("step", "", "is empty", "name the step that was undone manually")
	}
	return o.createPlan(ctx, s, flow.ActionMark, step, store.PlanArguments{})
}

// Pause suspends instances. Their inputs are buffered and their timers do not fire.
func (o Operator) Pause(ctx context.Context, s Selection) (Plan, error) {
	return o.createPlan(ctx, s, flow.ActionPause, "", store.PlanArguments{})
}

// Resume continues paused instances, starting with their buffered inputs in order. With shift, timers are postponed by the
// length of the pause. Without it, overdue timers fire at once.
func (o Operator) Resume(ctx context.Context, s Selection, shift bool) (Plan, error) {
	return o.createPlan(ctx, s, flow.ActionResume, "", store.PlanArguments{Shift: shift})
}

// Skip drops a failing input that was buffered during a pause or while the instance's version was missing. The input
// counts as processed, has no effect and appears in the history. Later inputs are then processed.
//
// An instance refuses if no input is failing, or if the input is a timer, because nothing else might wake the instance.
// Fix the definition or cancel instead. [Operator.Cancel] skips a failing timer only if the cancellation also cancels
// that timer.
func (o Operator) Skip(ctx context.Context, s Selection) (Plan, error) {
	return o.createPlan(ctx, s, flow.ActionSkip, "", store.PlanArguments{})
}

// Withdraw makes an older version the newest of a saga after a rollback, so that its processes consume events again.
// Events that only the higher version reads are skipped permanently: do not withdraw a version that is merely late.
// Instances that started with a higher version wait for a process that has it.
//
// Stop the processes with the higher version first. If one runs, it logs a warning and makes its version the newest
// again. The other processes wait one saga.Config.Lease for that, so that no event is lost.
//
// Actor and Reason are stored with the saga. The error is an [*OperatorError] if the newest version is not higher.
func (o Operator) Withdraw(ctx context.Context, saga string, newest int) error {
	if err := cmp.Or(o.validate(),
		check.That(flow.NamePattern.MatchString(saga), "saga", saga, "is not a saga name", "pass the name of an installed saga"),
		check.That(newest >= 1, "newest", newest, "is not a version", "pass the version that is deployed, 1 or higher"),
	); err != nil {
		return err
	}
	return o.write(ctx, "withdraw", func(tx pgx.Tx) error {
		if lowered, err := store.Withdraw(ctx, tx, o.Schema, saga, newest, o.Actor, o.Reason); err != nil || lowered {
			return err
		}
		stored, err := store.Store{Schema: o.Schema, Saga: saga}.ReadNewest(ctx, tx, 0)
		if errors.Is(err, pgx.ErrNoRows) {
			return refusedError("withdraw", "no saga %q is installed", saga)
		}
		return cmp.Or(err, refusedError("withdraw", "the newest version of %q is %d", saga, stored.Version))
	})
}

func (o Operator) settings() settings { return applyOptions([]ExplainOption{InSchema(o.Schema)}) }

func (o Operator) validate() error {
	if o.DB == nil {
		return errors.New("saga: Operator.DB is nil: pass the pool of the store's database")
	}
	return cmp.Or(
		check.That(strings.TrimSpace(o.Actor) != "", "Operator.Actor", o.Actor, "is empty", "name the person or program that acts"),
		check.Text("Operator.Actor", o.Actor, maxActor, "name a person or a program"),
		check.That(strings.TrimSpace(o.Reason) != "", "Operator.Reason", o.Reason, "is empty", "give a reason for the instances' history"),
		check.Text("Operator.Reason", o.Reason, maxReason, "shorten it, and link to the details"),
		check.Plan("Operator", "instances", o.Rate, o.Expect))
}

func (o Operator) createPlan(ctx context.Context, s Selection, action, step string, args store.PlanArguments) (Plan, error) {
	s.repairs = action != flow.ActionCancel && action != flow.ActionPause && action != flow.ActionResume
	if err := errors.Join(o.validate(), s.validate(), check.Text("step", step, maxName, "name a step")); err != nil {
		return Plan{}, err
	}
	id, err := uuid.NewV7()
	if err != nil {
		return Plan{}, fmt.Errorf("saga: %s: %w", action, err)
	}
	e := o.settings()
	err = o.write(ctx, action, func(tx pgx.Tx) (err error) {
		if err := e.enter(ctx, tx); err != nil {
			return err
		}
		if s, err = e.stored(s); err != nil {
			return err
		}
		if err := bulk.Lock(ctx, tx, fmt.Sprintf("daybook saga plans\x1f%s\x1f%s", e.schema, s.saga)); err != nil {
			return err
		}
		p, keys, runs, err := e.match(ctx, tx, s, "NOT over AND NOT planned")
		if err != nil {
			return err
		}
		switch err := bulk.Confirmed(p.Instances, o.Expect, "instances"); {
		case err != nil:
			return refusedError(action, "%v", err)
		case p.Instances > maxPlanItems:
			return refusedError(action, "more than %d instances are selected: split the selection", maxPlanItems)
		case len(keys) == 0 && p.Planned > 0:
			return refusedError(action, "%s: see `daybook saga plans`", p.LeftOut())
		case len(keys) == 0:
			return refusedError(action, "%s", p.LeftOut())
		}
		return store.CreatePlan(ctx, tx, e.schema, store.NewPlan{
			ID: id, Saga: s.saga, Action: action, Step: step, Arguments: args,
			Actor: o.Actor, Reason: o.Reason, Selection: s.String(), Rate: o.Rate, Keys: keys, Runs: runs,
		})
	})
	if err != nil {
		return Plan{}, err
	}
	return ReadPlan(ctx, o.DB, id, InSchema(e.schema))
}

func (o Operator) write(ctx context.Context, action string, f func(pgx.Tx) error) error {
	return wrapError(action, o.settings().schema, bulk.Tx{StatementTimeout: statementTimeout}.Run(ctx, o.DB, f))
}

// Retire stops a saga or reactor permanently, even in processes that still register it. Commands that it has already sent
// are still executed, and its history stays. Retire is refused while the saga has unfinished instances or dead letters.
func (o Operator) Retire(ctx context.Context, saga string) error {
	if err := cmp.Or(o.validate(), check.That(flow.NamePattern.MatchString(saga), "saga", saga, "is not a saga name", "pass the name of an installed saga")); err != nil {
		return err
	}
	st := store.Store{Schema: o.settings().schema, Saga: saga}
	if pool, _ := o.DB.(*pgxpool.Pool); pool != nil { // a retired saga could not store how far it has read
		progress.Refresh(ctx, pool, st.Schema, st.Events().Name, st.Replies().Name)
	}
	return o.write(ctx, "retire", func(tx pgx.Tx) error {
		if err := st.Retire(ctx, tx, o.Actor, o.Reason); err != nil { // pause first, so that no instance starts after the check
			return err
		}
		all, err := store.ListInstalled(ctx, tx, st.Schema)
		switch n := slices.IndexFunc(all, func(s store.Installed) bool { return s.Name == saga }); {
		case err != nil:
			return err
		case n < 0:
			return refusedError("retire", "no saga %q is installed", saga)
		case all[n].Unfinished:
			return refusedError("retire", "%q has unfinished instances or dead letters: finish or cancel them while a process registers it", saga)
		}
		return nil
	})
}

// ListInstalled returns the sagas and reactors of a store, ordered by name. Only the option [InSchema] applies.
func (internals) ListInstalled(ctx context.Context, db *pgxpool.Pool, opts ...ExplainOption) ([]store.Installed, error) {
	schema := applyOptions(opts).schema
	all, err := store.ListInstalled(ctx, db, schema)
	return all, wrapError("list the installed sagas", schema, err)
}
