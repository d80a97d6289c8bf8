package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/bulk"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/saga/internal/store"
)

const (
	// maxPlanItems is how many instances one plan may have.
	maxPlanItems = 100_000
	// What is kept with a plan, and most of it with each of its instances, is for people to read.
	maxActor, maxReason, maxName, maxPayload = 200, 4000, 200, 1 << 20
)

// Operator decides for instances: what is asked for is written down as a plan, with who and why, and managers carry it out,
// each instance in a transaction of its own. A plan is frozen when it is written: instances that come to be what was
// asked for later are not part of it. Whether an instance can take the action is judged when its turn comes; see
// [PlanItem]. Nothing is carried out as long as no manager of the saga runs.
//
// The zero value lacks DB, Actor and Reason. An Operator is a value and safe for concurrent use as far as DB is.
type Operator struct {
	DB DB
	// Actor is who decides, Reason why. Both are kept with the plan and in the history of each instance. Needed.
	Actor, Reason string
	// Schema is the PostgreSQL schema of the store. Default "daybook".
	Schema string
	// Rate is how many instances have their turn in a second. Default: as fast as it goes.
	Rate float64
	// Expect is how many instances the caller believes to be selected; when there are more by now, nothing is done. 0 for any
	// number.
	Expect int
}

// Retry decides that a step is done now: what waits is sent again under the same id, what has failed, or is stuck, with a
// new one, and without waiting for its pause. Without a step it is the one at which the instance is stuck, or that it waits
// for. Where what was kept for an instance fails, that is tried again, and timers that were given up come again.
func (o Operator) Retry(ctx context.Context, s Selection, step string) (Plan, error) {
	return o.decide(ctx, s, flow.ActionRetry, step, store.PlanArguments{})
}

// HandAnswer is an answer by hand.
type HandAnswer struct {
	// Refused: it was definitely not done, and is not tried again.
	Refused bool
	// Type and Payload are those of an event as the step's declared answers take it: then the state is folded as by the
	// event itself. Type is the wire name, Payload is JSON. Both empty: the state stays as it is.
	Type    string
	Payload json.RawMessage
}

// Answer decides that a step counts as answered: done, or refused. It is for answers that will never come, once somebody
// has found out how it really ended.
func (o Operator) Answer(ctx context.Context, s Selection, step string, a HandAnswer) (Plan, error) {
	payload := string(a.Payload)
	if err := cmp.Or(
		check.Required("step", step, maxName, "name the step that the answer is for"),
		check.That(a.Type != "" || payload == "", "HandAnswer.Type", "", "is empty, and there is a payload", "name the type of the event"),
		check.That(a.Type == "" || payload != "", "HandAnswer.Payload", "", "is empty, and there is a type", "give the event as JSON"),
		check.That(payload == "" || json.Valid(a.Payload), "HandAnswer.Payload", payload, "is no JSON", "give the event as JSON"),
		check.Text("HandAnswer.Payload", payload, maxPayload, "answer by an event that is appended as others are"),
		check.Text("HandAnswer.Type", a.Type, maxName, "name the type of the event"),
	); err != nil {
		return Plan{}, err
	}
	return o.decide(ctx, s, flow.ActionAnswer, step, store.PlanArguments{Refused: a.Refused, Type: a.Type, Payload: a.Payload})
}

// Cancel decides that instances are compensated. Behind its pivot an instance refuses. One that cannot take what was kept for
// it passes that by.
func (o Operator) Cancel(ctx context.Context, s Selection) (Plan, error) {
	return o.decide(ctx, s, flow.ActionCancel, "", store.PlanArguments{})
}

// MarkUndone decides that a step counts as undone: somebody has undone it by hand.
func (o Operator) MarkUndone(ctx context.Context, s Selection, step string) (Plan, error) {
	if step == "" {
		return Plan{}, check.Invalid("step", "", "is empty", "name the step that was undone by hand")
	}
	return o.decide(ctx, s, flow.ActionMark, step, store.PlanArguments{})
}

// Pause decides that instances stand still: what comes for them is kept, and their timers do nothing.
func (o Operator) Pause(ctx context.Context, s Selection) (Plan, error) {
	return o.decide(ctx, s, flow.ActionPause, "", store.PlanArguments{})
}

// Resume decides that paused instances go on, and first take what was kept, in order. With shift their timers are moved by
// as long as they were paused; without it those that were due meanwhile fire at once.
func (o Operator) Resume(ctx context.Context, s Selection, shift bool) (Plan, error) {
	return o.decide(ctx, s, flow.ActionResume, "", store.PlanArguments{Shift: shift})
}

// Skip decides that instances pass by an input that was kept for them, while they were paused or their version was missing,
// and that their definition fails at: it counts as seen, has no effect, and is in the history. They go on with what was kept
// behind it. An instance of which nothing fails refuses, and one that fails at a timer, without which nothing may wake it: mend
// the program, or cancel. Cancel passes by what fails too, unless it is a timer that the cancellation does not cancel.
func (o Operator) Skip(ctx context.Context, s Selection) (Plan, error) {
	return o.decide(ctx, s, flow.ActionSkip, "", store.PlanArguments{})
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
		check.That(flow.NameForm.MatchString(saga), "saga", saga, "is no name of a saga", "name one"),
		check.That(newest >= 1, "newest", newest, "is no version", "name the one that programs have, from 1"),
	); err != nil {
		return err
	}
	return o.write(ctx, "withdraw", func(tx pgx.Tx) error {
		if lowered, err := store.Withdraw(ctx, tx, o.Schema, saga, newest, o.Actor, o.Reason); err != nil || lowered {
			return err
		}
		var stored int
		err := tx.QueryRow(ctx, pgsql.Expand(`SELECT newest FROM {schema}.saga_names WHERE saga = $1`, o.Schema), saga).Scan(&stored)
		if errors.Is(err, pgx.ErrNoRows) {
			return refusedError("withdraw", "no saga %q is installed", saga)
		}
		return cmp.Or(err, refusedError("withdraw", "the newest version of %q is %d", saga, stored))
	})
}

func (o Operator) settings() settings { return applyOptions([]ExplainOption{InSchema(o.Schema)}) }

func (o Operator) validate() error {
	if o.DB == nil {
		return errors.New("saga: Operator.DB is nil: pass the pool of the store's database")
	}
	return cmp.Or(
		check.That(strings.TrimSpace(o.Actor) != "", "Operator.Actor", o.Actor, "is empty", "say who decides"),
		check.Text("Operator.Actor", o.Actor, maxActor, "name a person or a program"),
		check.That(strings.TrimSpace(o.Reason) != "", "Operator.Reason", o.Reason, "is empty", "say why: it is kept with the instances"),
		check.Text("Operator.Reason", o.Reason, maxReason, "say why in a few lines, and where the rest is"),
		check.Plan("Operator", "instances", o.Rate, o.Expect))
}

// decide stores a plan for the selected instances.
func (o Operator) decide(ctx context.Context, s Selection, action, step string, args store.PlanArguments) (Plan, error) {
	if err := errors.Join(o.validate(), s.validate(), check.Text("step", step, maxName, "name a step")); err != nil {
		return Plan{}, err
	}
	id, err := uuid.NewV7()
	if err != nil {
		return Plan{}, fmt.Errorf("saga: %s: %w", action, err)
	}
	e := o.settings()
	err = o.write(ctx, action, func(tx pgx.Tx) error {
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
			return refusedError(action, "more than %d instances are selected: select less at once", maxPlanItems)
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
