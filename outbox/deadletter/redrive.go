package deadletter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Options of a change. Actor is needed.
type Options struct {
	// Actor is who does it, Reason why. Both are kept with the letter.
	Actor, Reason string
	// Expect is how many letters the caller believes to be selected; when there are more by now, nothing is done. 0 for any
	// number.
	Expect int

	// The rest is for a redrive.

	// Rate is how many sequences are tried in a second. Default: as fast as it goes.
	Rate float64
	// Canary is how many must succeed before the others begin. Default 0: all begin.
	Canary int
	// MaxFailures is how many may fail before the plan stops. Negative: any number. Default 1: it stops at the first.
	MaxFailures int
}

func (o Options) validate(needsReason bool) error {
	return cmp.Or(
		check.Required("Options.Actor", o.Actor, 0, "say who does it"),
		check.Text("Options.Reason", o.Reason, 0, "say why, in text"),
		check.That(!needsReason || o.Reason != "", "Options.Reason", "", "is empty", "say why: it is kept with the letter"),
		check.That(o.Canary >= 0, "Options.Canary", o.Canary, "is below 0", "name how many must succeed first, or 0"),
		check.Plan("Options", "letters", o.Rate, o.Expect))
}

func (o Options) by() parking.By { return parking.By{Actor: o.Actor, Reason: o.Reason} }

// Redrive decides that the selected letters are tried again. It applies nothing and moves no checkpoint: it writes a plan,
// frozen now, that the owners of the segments carry out in the order of the positions, one sequence at a time, each with
// what is queued behind its letter. What the plan has done is committed with the effects, so it goes on where it was after
// any crash.
//
// A letter that is not the first open one of its sequence is never part of a plan, nor is a sequence that is in a running
// plan already: of a wider selection those are left out, and a single one is refused with a [*RefusedError] that names what
// is in its way. So is a selection of which nothing is left. [ErrNotFound] says that nothing is selected.
func (l *Letters) Redrive(ctx context.Context, s Selection, o Options) (Plan, error) {
	err := errors.Join(s.validate(), o.validate(false))
	if err != nil {
		return Plan{}, err
	}
	id, err := uuid.NewV7()
	if err != nil {
		return Plan{}, fmt.Errorf("deadletter: redrive: %w", err)
	}
	err = l.write(ctx, "redrive", func(tx pgx.Tx) error {
		owner, err := l.resolve(ctx, tx, "redrive", s)
		if err != nil {
			return err
		}
		if err := bulk.Lock(ctx, tx, fmt.Sprintf("%s\x1f%s\x1f%d", l.lockName("redrive"), owner.Consumer, owner.Version)); err != nil {
			return err
		}
		var m Preview
		query, args := s.matchSQL(owner, "first AND NOT planned")
		err = owner.CreatePlan(ctx, tx, parking.Plan{
			ID: id, Selection: s.String(), Query: query, Args: args, Result: "total, not_first, planned",
			Rate: o.Rate, Canary: min(o.Canary, math.MaxInt32), MaxFailures: min(max(cmp.Or(o.MaxFailures, 1), 0), math.MaxInt32),
		}, o.by()).Scan(&m.Letters, &m.NotFirst, &m.Planned)
		empty := m.Letters == m.NotFirst+m.Planned
		switch err := cmp.Or(err, s.checkCount("redrive", m.Letters, o.Expect)); { // an error rolls the plan back
		case err != nil:
			return err
		case empty && s.filter == nil:
			return l.inTheWay(ctx, tx, s.letter)
		case empty:
			return refuse("redrive", uuid.Nil, "of %d letters selected %d are behind others of their keys and %d in plans that are running", m.Letters, m.NotFirst, m.Planned)
		}
		return nil
	})
	if err != nil {
		return Plan{}, err
	}
	return l.Plan(ctx, id)
}

// inTheWay says why a letter was not taken into a plan.
func (l *Letters) inTheWay(ctx context.Context, tx pgx.Tx, letter uuid.UUID) error {
	d, err := l.detail(ctx, tx, letter)
	if err != nil {
		return err
	}
	if d.Plan != uuid.Nil {
		return refuse("redrive", letter, "its key is in plan %s, which is running: wait for it, or cancel it", d.Plan)
	}
	first, err := parking.ReadDeadLetter(ctx, tx, l.owner(d.Consumer, d.Version), parking.Key{Topic: d.Topic, PartitionKey: d.Sequence})
	switch {
	case errors.Is(err, parking.ErrNotOpen), err == nil && first.ID == letter: // the statement before saw something else
		return refuse("redrive", letter, "it was changed concurrently: check its state and try again")
	case err != nil:
		return err
	}
	return refuse("redrive", letter, "its key has the earlier dead letter %s: redrive or discard that one first", first.ID)
}

// Cancel ends a running plan: what has not begun is not tried. What has been done stays done. A plan that has ended is
// refused.
func (l *Letters) Cancel(ctx context.Context, plan uuid.UUID, o Options) error {
	if err := o.validate(false); err != nil {
		return err
	}
	return l.write(ctx, "cancel", func(tx pgx.Tx) error {
		if cancelled, err := parking.CancelPlan(ctx, tx, l.cfg.Schema, plan, o.by()); err != nil || cancelled {
			return err
		}
		p, err := l.plan(ctx, tx, plan)
		return cmp.Or(err, refuse("cancel", plan, "the plan is %s already", p.State))
	})
}
