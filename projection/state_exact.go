package projection

import (
	"cmp"
	"context"
	"log/slog"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// An exact view has only the folds of one aggregate type, and folds as a load does: a state passes from event to event as it
// is, and only a copy takes the stored form. A row can lose a detail that a later fold depends on, such as a time zone. The
// first such row marks its version, whose workers from then on fold a stream from its start in place of reading its row.

// lossyRow is the stored form of a state that it does not keep in full. part names a field that differs.
type lossyRow struct {
	state any
	part  string
}

// unchecked returns a copy of c whose exact folds do not check that a state can be stored. Call [compiled.settle] after the
// last event.
func (c *compiled) unchecked() *compiled {
	other := *c
	other.skipsChecks = true
	if c.withTenants != nil {
		other.withTenants = c.withTenants.unchecked()
	}
	return &other
}

// beginExactStep copies the state before the first of several steps, so that the step at fault can be found if the result
// cannot be stored.
func (p *viewPlan) beginExactStep(r *row) {
	if p.c.skipsChecks || r.thorough || r.shortcut != nil || r.steps == 1 {
		return
	}
	copied := row{state: roundtrip.Copy(valueAt(r.state)).Addr().Interface()}
	r.shortcut = &shortcut{state: copied.state}
	if !valueAt(r.state).IsZero() {
		_ = p.c.normalize(&copied, &wire.Pass{Copies: true}) // only the state after the steps has to be storable
	}
}

// endExactStep finds the stored form of a row after its last step.
func (p *viewPlan) endExactStep(r *row) (err error) {
	p.c.applyGone(r)
	if p.c.skipsChecks || r.gone || r.steps > 0 && !r.thorough {
		return nil
	}
	if r.lossy, err = p.c.findLoss(r.state); err != nil && r.shortcut != nil {
		return cmp.Or(p.undoShortcut(r), err)
	}
	return err
}

// findLoss returns nil if the table would return state as it is.
func (c *compiled) findLoss(state any) (*lossyRow, error) {
	stored := row{state: roundtrip.Copy(valueAt(state)).Addr().Interface()}
	if err := c.normalize(&stored, &wire.Pass{}); err != nil {
		return nil, err
	}
	part, lost := roundtrip.Difference(state, stored.state, true)
	if !lost {
		part, lost = c.sharing.Find(state)
	}
	if !lost {
		return nil, nil
	}
	return &lossyRow{stored.state, part}, nil
}

// hides reports whether a state that a replay has kept has no row.
func (c *compiled) hides(state any) bool { return c.keepsGone && c.view.gone(state) }

// settle turns the states of a replay into the rows that the table should hold, and reports whether one loses a detail.
func (c *compiled) settle(states map[rowKey]any) (lost bool) {
	if !c.exact {
		return false
	}
	for key, state := range states {
		if c.hides(state) {
			delete(states, key)
		} else if lossy, _ := c.findLoss(state); lossy != nil { // a state that cannot be stored stays, and so differs from its row
			states[key], lost = lossy.state, true
		}
	}
	return lost
}

// storedAt returns the value to store for row i.
func (p *viewPlan) storedAt(i int) reflect.Value {
	if lossy := p.rows[i].lossy; lossy != nil {
		return valueAt(lossy.state)
	}
	return p.stateAt(i)
}

// queueLoss marks the version if a row of the plan loses a detail.
func (p *viewPlan) queueLoss(b *pgx.Batch) {
	if !p.c.exact || p.details.Lost {
		return
	}
	i := slices.IndexFunc(p.rows, func(r row) bool { return r.lossy != nil })
	if i < 0 {
		return
	}
	versions.QueueLoss(b, registry.Ref(p.c.view.ConsumerRef()))
	if !p.c.view.ignoreDetails && !p.c.loggedLoss.Swap(true) {
		cmp.Or(p.c.logger.Load(), slog.Default()).Info("projection: a row does not keep all of its state, so the view reads the streams that it continues",
			"view", p.c.view.name, "part", p.rows[i].lossy.part, "remedy", "if that is slow, and no fold depends on the lost detail, set IgnoreDetails")
	}
}

// queueDetails asks what [viewPlan.restoreStates] needs to know.
func (p *viewPlan) queueDetails(b *pgx.Batch) {
	if p.c.exact && slices.ContainsFunc(p.steps, func(s step) bool { return s.event.Version > 1 }) {
		versions.QueueDetails(b, &p.details, registry.Ref(p.c.view.ConsumerRef()))
	}
}

// restoreStates folds the earlier events of each loaded row that may not be the state of its aggregate. That includes a
// row which Gone has deleted. The rows from index first on are new in steps.
func (p *viewPlan) restoreStates(ctx context.Context, db pgsql.DB, steps []step, first int) (err error) {
	distrusted := p.details.Lost && !p.c.view.ignoreDetails
	if !p.details.FromLog || !distrusted && !p.c.keepsGone {
		return nil
	}
	var discards parking.Discards
	for _, s := range steps {
		if s.key != first { // a plan numbers its rows in the order of their first steps
			continue
		}
		first++
		if stored := p.rows[s.key].stored; s.event.Version <= 1 || stored && !distrusted || !stored && !p.c.keepsGone {
			continue
		}
		if ref := p.c.view.ConsumerRef(); discards == nil && !p.c.view.inline {
			owner := parking.Owner{Schema: ref.Store, Consumer: ref.Name, Version: cmp.Or(p.c.build.Version, ref.Version)}
			if discards, err = owner.ReadDiscards(ctx, db); err != nil {
				return err
			}
		}
		if err := p.restoreState(ctx, db, s, discards); err != nil {
			return err
		}
	}
	return nil
}

// restoreState gives the row of s the state that its stream had before the event of s.
func (p *viewPlan) restoreState(ctx context.Context, db pgsql.DB, s step, discards parking.Discards) error {
	c, next, states := p.c.unchecked(), &p.events[s.index], map[rowKey]any{}
	log := eventlog.Reader{DB: db, Schema: c.view.ConsumerRef().Store}
	for read := int64(0); read < int64(next.Version)-1; {
		events, err := log.OfStream(ctx, next.Stream.String(), read, int64(next.Version)-1)
		if err != nil {
			return err
		}
		read += int64(len(events))
		events = slices.DeleteFunc(events, func(e eventstore.RecordedEvent) bool { return discards.Has(&e) })
		if err := c.replay(events, states, nil); err != nil {
			return &consumer.EventError{Index: s.index, Err: err}
		}
	}
	p.stateAt(s.key).SetZero()
	if state, ok := states[p.keys[s.key]]; ok {
		p.stateAt(s.key).Set(valueAt(state))
	}
	return nil
}
