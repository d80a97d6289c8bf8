package projection

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// checkMirrors returns the mistakes of a runner's mirrors.
func checkMirrors(mirrors []*Mirror, defined []*definition) error {
	var errs []error
	var valid []*Mirror
	for _, m := range mirrors {
		if err := m.validate(); err != nil {
			errs = append(errs, err)
			continue
		}
		view := m.view.ConsumerRef()
		if m.viewIn(defined) == nil {
			errs = append(errs, m.wrap(fmt.Errorf("its view %s is not registered with the same types: pass it to App.Project", view)))
		}
		for _, other := range valid {
			if other.name == m.name && other.view.ConsumerRef() == view {
				errs = append(errs, m.wrap(errors.New("it is registered twice: remove one, or give each its own name")))
			} else if other.name == m.name {
				errs = append(errs, m.wrap(mirror.CheckView(other.view.name, view.Name)))
			}
		}
		valid = append(valid, m)
	}
	return errors.Join(errs...)
}

// viewIn returns the view of m as a runner defines it, or nil.
func (m *Mirror) viewIn(defined []*definition) *compiled {
	for _, d := range defined {
		if c, isView := d.applier.(*compiled); isView && d.ref == m.view.ConsumerRef() && c.view.rowType() == m.view.rowType() {
			return c
		}
	}
	return nil
}

// startMirrors runs a sender for each mirror until ctx ends.
func (s *supervisor) startMirrors(ctx context.Context) {
	for _, m := range s.mirrors {
		view := m.viewIn(slices.Concat(s.defined, s.inline))
		sender := &mirror.Sender{
			Ref: m.ref(), Version: m.view.version, Pool: s.conns, Logger: s.cfg.Logger, Lease: s.cfg.LeaseOrDefault(), Timeout: s.cfg.Timeout,
			Source: func() (mirror.Source, bool) {
				b, _ := versions.Find(s.named(m.view.name), m.view.version)
				if b.Role != versions.Active || !b.Complete || s.definitionOf(b) == nil {
					return mirror.Source{}, false
				}
				return m.source(view.bound(b, nil)), true
			},
		}
		s.senders = append(s.senders, sender)
		s.tasks.Go(ctx, fmt.Sprintf("projection: mirror %s of %s", m.name, m.view.ConsumerRef()), func() error {
			// A restored view must not send the people whom the target has already lost.
			if versions.AwaitRestoredErasures(ctx, s.conns.Background, m.ref().Store, versions.ViewsClean, func() {}) == nil {
				sender.Run(ctx)
			}
			return nil
		})
	}
}

func (s *supervisor) addMirrorHealth(h *eventstore.Health) {
	for _, sender := range s.senders {
		part := sender.Health()
		if h.Ready && h.State != parking.Degraded && part.State == parking.Degraded {
			h.State = part.State
			h.Since = part.Since
			h.Reason = part.Component + ": " + part.Reason
		}
		h.Parts = append(h.Parts, part)
	}
}

func (m *Mirror) source(c *compiled) mirror.Source {
	source := mirror.Source{
		Table: c.build.MirrorTable(), Columns: c.table.SelectList,
		IsCurrent: func(ctx context.Context, db pgsql.DB) (bool, error) { return versions.IsCurrent(ctx, db, c.build) },
		NewBatch: func() mirror.Batch {
			cells, targets := c.table.Columns().Cells()
			return &mirrorBatch{mirror: m, view: c, cells: cells, targets: targets}
		},
	}
	for _, key := range c.table.Keys {
		source.Keys = append(source.Keys, pgsql.Quote(key.Name))
	}
	return source
}

// mirrorBatch implements [mirror.Batch].
type mirrorBatch struct {
	mirror  *Mirror
	view    *compiled
	cells   []wire.Cell
	targets []any

	changes []Change[any, any]
	err     error // of the first row that could not be decoded
}

func (b *mirrorBatch) Targets() []any { return b.targets }

func (b *mirrorBatch) Add(id string, deleted bool) {
	if b.err == nil {
		b.err = b.decode(id, deleted)
	}
}

func (b *mirrorBatch) decode(id string, deleted bool) (err error) {
	defer consumer.Recover(&err, "decoding row ", id)
	table := b.view.table
	state := reflect.New(b.view.view.stateType())
	key, err := b.view.restoreKey(b.cells)
	if err == nil && !deleted {
		err = table.Values.Restore(b.cells[len(table.Keys):], state.Elem())
	}
	if err != nil {
		return fmt.Errorf("decode row %s: %w", id, err)
	}
	b.changes = append(b.changes, Change[any, any]{ID: id, Tenant: key.tenant, Key: key.key, State: state.Interface(), Deleted: deleted})
	return nil
}

func (b *mirrorBatch) Send(ctx context.Context, revision int64) error {
	if b.err != nil {
		return b.err
	}
	for i := range b.changes {
		b.changes[i].Revision = revision
	}
	return b.mirror.apply(ctx, b.changes)
}
