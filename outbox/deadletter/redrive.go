package deadletter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// Options are the settings of a redrive, discard, undo or cancellation. Actor is required. Rate, Canary and
// MaxFailures apply only to a redrive.
type Options struct {
	// Actor identifies the operator, and Reason explains the action. Both are stored in the audit record.
	Actor, Reason string
	// Expect is the number of dead letters that the caller expects to select, usually from [Letters.Preview]. If more
	// are selected, the operation is refused. 0 disables the check.
	Expect int

	// Rate is the maximum number of partition keys redriven per second. By default there is no limit.
	Rate float64
	// Canary is the number of dead letters that must succeed before the others start. Default 0.
	Canary int
	// MaxFailures is the number of failures at which the plan stops. A negative value means no limit. Default 1.
	MaxFailures int
}

func (o Options) validate(needsReason bool) error {
	return cmp.Or(
		check.Required("Options.Actor", o.Actor, 0, "name the operator"),
		check.Text("Options.Reason", o.Reason, 0, "give the reason as plain text"),
		check.That(!needsReason || o.Reason != "", "Options.Reason", "", "is empty", "give a reason for the audit record"),
		check.That(o.Canary >= 0, "Options.Canary", o.Canary, "is negative", "use the number of dead letters that must succeed first, or 0"),
		check.Plan("Options", "dead letters", o.Rate, o.Expect))
}

func (o Options) by() parking.By { return parking.By{Actor: o.Actor, Reason: o.Reason} }

// Redrive creates a plan to retry the selected dead letters, and returns without waiting for it. The selection is fixed
// at this call. The consumer's workers execute the plan in position order, one partition key at a time, including the
// messages queued behind each dead letter. The plan's progress commits with the handler's writes, so it resumes after a
// crash.
//
// A plan includes only the first open dead letter of a partition key, and only if no running plan has that key. Redrive
// skips the others. If none remains, it returns a [*RefusedError] with the reason. It returns [ErrNotFound] if the
// selection matches nothing.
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
		owner, err := l.resolveOwner(ctx, tx, "redrive", s)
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
			return l.explainRefusal(ctx, tx, s.letter)
		case empty:
			return refuse("redrive", uuid.Nil, "of %d selected dead letters, %d are behind an earlier one of their key and %d in plans that are running", m.Letters, m.NotFirst, m.Planned)
		}
		return nil
	})
	if err != nil {
		return Plan{}, err
	}
	return l.Plan(ctx, id)
}

// explainRefusal returns the reason why a dead letter could not be added to a plan.
func (l *Letters) explainRefusal(ctx context.Context, tx pgx.Tx, letter uuid.UUID) error {
	d, err := l.readDetail(ctx, tx, letter)
	if err != nil {
		return err
	}
	if d.Plan != uuid.Nil {
		return refuse("redrive", letter, "its key is in plan %s, which is running: wait for it, or cancel it", d.Plan)
	}
	first, err := parking.ReadDeadLetter(ctx, tx, l.owner(d.Consumer, d.Version), parking.Key{Topic: d.Topic, PartitionKey: d.Sequence})
	switch {
	case errors.Is(err, parking.ErrNotOpen), err == nil && first.ID == letter: // it changed after the plan's statement read it
		return refuse("redrive", letter, "it was changed concurrently: check its state and try again")
	case err != nil:
		return err
	}
	return refuse("redrive", letter, "its key has the earlier dead letter %s: redrive or discard that one first", first.ID)
}

// Cancel ends a running plan, so that it starts no further dead letters. Completed retries are not reverted. Cancel
// returns a [*RefusedError] if the plan has already ended.
func (l *Letters) Cancel(ctx context.Context, plan uuid.UUID, o Options) error {
	if err := o.validate(false); err != nil {
		return err
	}
	return l.write(ctx, "cancel", func(tx pgx.Tx) error {
		if cancelled, err := parking.CancelPlan(ctx, tx, l.cfg.Schema, plan, o.by()); err != nil || cancelled {
			return err
		}
		p, err := l.readPlan(ctx, tx, plan)
		return cmp.Or(err, refuse("cancel", plan, "the plan is %s already", p.State))
	})
}
