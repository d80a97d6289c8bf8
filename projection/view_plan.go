package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/ops/viewcheck"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/projection/internal/mapping"
	"github.com/daybook-go/daybook/projection/internal/wire"
)

// viewPlan is the [consumer.Plan] of one attempt to apply a batch of events. It lists the affected keys and the folds
// to run on their rows.
type viewPlan struct {
	c      *compiled
	events []eventstore.RecordedEvent
	steps  []step
	index  keyIndex // into keys and rows
	keys   []rowKey
	rows   []row
	args   []any // the keys, encoded as SQL arguments
	// mapped holds the keys as addressable values. keyAt fills it, so keys must be complete by then.
	mapped reflect.Value
}

// step is one call of a fold. key is an index into the plan, and part numbers the parts of a split event.
type step struct {
	decoded
	part, key int
	fold      *untypedFold
	given     any // for OnEach, the key before it was normalized
}

// row is the state of one key while a batch is folded.
type row struct {
	state     any            // a *S
	stored    bool           // the table has the row
	gone      bool           // the row is deleted as of its latest event
	folded    bool           // an earlier page of a [bulkFold] has changed the state
	lastEvent int            // 1 + the index of its latest event, or 0
	steps     int            // folds still to run
	docs      []wire.DocNode // by column
}

// newRows returns n rows with zero states, which are allocated together.
func (c *compiled) newRows(n int) []row {
	rows := make([]row, n)
	states := reflect.MakeSlice(c.stateSlice, n, n)
	for i := range rows {
		rows[i].state = states.Index(i).Addr().Interface()
	}
	return rows
}

// existed reports whether the row existed before the plan's events.
func (r *row) existed() bool {
	if r.folded {
		return !r.gone
	}
	return r.stored
}

// markNormalized records the jsonb documents of a stored row as already normalized.
func (r *row) markNormalized(columns mapping.Columns) error {
	state := valueAt(r.state)
	for i := range columns {
		if v, ok := columns[i].Field(state); ok && columns[i].IsDocument() {
			if err := columns[i].AdoptDocument(r.doc(columns, i), v); err != nil {
				return columns[i].WrapError(err)
			}
		}
	}
	return nil
}

// normalize sets the state to the value that the table would return.
func (r *row) normalize(columns mapping.Columns) error {
	state := valueAt(r.state)
	for i := range columns {
		if err := columns[i].NormalizeIn(state, r.doc(columns, i)); err != nil {
			return err
		}
	}
	return nil
}

func (r *row) doc(columns mapping.Columns, i int) *wire.DocNode {
	if !columns[i].IsDocument() {
		return nil
	}
	if r.docs == nil {
		r.docs = make([]wire.DocNode, len(columns))
	}
	return &r.docs[i]
}

// Relaxed returns true: a view's commits need not be durable, because its rows can be recomputed from the log.
func (c *compiled) Relaxed() bool { return true }

func (c *compiled) Plan(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	p, err := c.plan(events)
	if err == nil {
		err = p.checkKeys(ctx)
	}
	if err != nil {
		return nil, err
	}
	p.rows = c.newRows(len(p.keys))
	return p, nil
}

// plan decodes the events and collects their keys and folds, without using the database. The caller adds the rows.
func (c *compiled) plan(events []eventstore.RecordedEvent) (*viewPlan, error) {
	c = c.in(len(events) > 0 && tenancy.Of(&events[0].EventData) != "") // the inline hook knows the store only by its events
	p := &viewPlan{c: c, keys: make([]rowKey, 0, len(events)), index: keyIndex{sizeHint: len(events)}}
	if err := p.setEvents(events); err != nil {
		return nil, err
	}
	args, bad, err := c.table.Keys.Args(len(p.keys), p.keyAt)
	if err != nil {
		first := slices.IndexFunc(p.steps, func(s step) bool { return s.key == bad })
		return nil, &consumer.EventError{Index: p.steps[first].index, Err: err}
	}
	p.args = args
	return p, nil
}

// setEvents replaces the plan's steps by those of events, and adds the keys that it lacks.
func (p *viewPlan) setEvents(events []eventstore.RecordedEvent) (err error) {
	p.events = events
	p.steps = slices.Grow(p.steps[:0], len(events))
	scratch := p.c.newKeyBuffer()
	var parts []decoded
	for i := range events {
		if !p.c.filter.passes(&events[i]) {
			continue
		}
		parts, err = p.c.decode(parts[:0], events, i)
		for n := 0; n < len(parts) && err == nil; n++ {
			err = p.visit(&parts[n], n, &scratch)
		}
		if err != nil {
			return &consumer.EventError{Index: i, Err: err}
		}
	}
	return nil
}

// keyAt returns the value that the key columns of row i map.
func (p *viewPlan) keyAt(i int) reflect.Value {
	if !p.mapped.IsValid() {
		p.mapped = p.c.mapKeys(p.keys)
	}
	return mapping.Key(p.mapped.Index(i)).For(p.c.table)
}

// visit calls the key functions for one part of an event and adds a step for each key. It overwrites scratch.
func (p *viewPlan) visit(d *decoded, part int, scratch *keyBuffer) (err error) {
	defer consumer.Recover(&err, "projection: a key function of view ", p.c.view.name)
	for _, f := range p.c.folds[reflect.TypeOf(d.payload)] {
		if f.category != "" && f.category != d.event.Stream.Category {
			continue
		}
		if f.kind == viewcheck.StreamID {
			p.c.merges.See(d.event.Stream.Category)
		}
		tenant, tenantErr := p.c.table.TenantOf(&d.event.EventData)
		scratch.tenant.SetString(tenant)
		s := step{decoded: *d, part: part, fold: f}
		var keyErr error
		if f.key != nil {
			f.key(d, scratch.pointer)
			keyErr = p.addStep(s, scratch)
		} else if keys := reflect.ValueOf(f.keys(d)); keys.Len() <= maxKeys {
			keyErr = p.addSteps(s, keys, scratch)
		} else {
			return fmt.Errorf("projection: the event names %d keys, more than %d: split it into several events", keys.Len(), maxKeys)
		}
		if err := cmp.Or(tenantErr, keyErr); err != nil {
			return err
		}
	}
	return nil
}

// addSteps adds s once for each distinct element of keys, which is a []K.
func (p *viewPlan) addSteps(s step, keys reflect.Value, scratch *keyBuffer) error {
	seen := make(map[any]struct{}, keys.Len())
	for i := range keys.Len() {
		s.given = keys.Index(i).Interface() // a copy, because the slice is the application's
		if _, ok := seen[s.given]; ok {
			continue
		}
		seen[s.given] = struct{}{}
		scratch.own.Set(keys.Index(i))
		if err := p.addStep(s, scratch); err != nil {
			return err
		}
	}
	return nil
}

// addStep normalizes key, and adds s for its row.
func (p *viewPlan) addStep(s step, key *keyBuffer) error {
	if err := p.c.table.Keys.Normalize(key.mapped); err != nil {
		return err
	}
	s.key = p.index.number(key, len(p.keys))
	if s.key == len(p.keys) {
		p.keys = append(p.keys, key.rowKey())
	}
	p.steps = append(p.steps, s)
	return nil
}

func (p *viewPlan) Load(b *pgx.Batch) {
	if len(p.keys) == 0 {
		return
	}
	b.Queue(p.c.table.LoadSQL, p.args...).Query(func(rows pgx.Rows) (err error) {
		defer consumer.Recover(&err, "projection: reading a row of view ", p.c.view.name)
		cells, targets := p.c.table.Values.Cells()
		var n int64
		targets = append([]any{&n}, targets...)
		for rows.Next() {
			if err := rows.Scan(targets...); err != nil {
				return fmt.Errorf("projection: read a row of %s: %w", p.c.table.Quoted, err)
			}
			r := &p.rows[n-1]
			r.stored = true
			if err := p.c.table.Values.Restore(cells, valueAt(r.state)); err != nil {
				return fmt.Errorf("projection: read a row of %s: %w", p.c.table.Quoted, err)
			}
		}
		return p.c.table.ExplainNarrowColumn(rows.Err())
	})
}

// Apply only queues statements on b, and does not use the transaction.
func (p *viewPlan) Apply(_ context.Context, _ pgx.Tx, b *pgx.Batch) error {
	if err := p.fold(); err != nil {
		return err
	}
	upserts, gone := p.changes()
	return p.write(b, upserts, gone)
}

// changes returns the indexes of the rows to store and of the rows to delete.
func (p *viewPlan) changes() (upserts, gone []int) {
	for i := range p.rows {
		switch {
		case !p.rows[i].gone:
			upserts = append(upserts, i)
		case p.rows[i].stored:
			gone = append(gone, i)
		}
	}
	return upserts, gone
}

func (p *viewPlan) write(b *pgx.Batch, upserts, gone []int) error {
	if len(gone) > 0 {
		args, _, err := p.c.table.Keys.Args(len(gone), func(i int) reflect.Value { return p.keyAt(gone[i]) })
		if err != nil {
			return err
		}
		b.Queue(p.c.table.RemoveSQL, args...)
	}
	if len(upserts) == 0 {
		return nil
	}
	args, _, err := p.c.table.Keys.Args(len(upserts), func(i int) reflect.Value { return p.keyAt(upserts[i]) })
	if err != nil {
		return err
	}
	values, bad, err := p.c.table.Values.Args(len(upserts), func(i int) reflect.Value { return p.stateAt(upserts[i]) })
	if err != nil {
		return &consumer.EventError{Index: p.rows[upserts[bad]].lastEvent - 1, Err: err}
	}
	b.Queue(p.c.table.UpsertSQL, append(args, values...)...).Fn = func(results pgx.BatchResults) error {
		_, err := results.Exec()
		return p.c.table.ExplainNarrowColumn(err)
	}
	return nil
}

func (p *viewPlan) stateAt(i int) reflect.Value { return valueAt(p.rows[i].state) }

// fold runs all steps, event by event. If a stored event decodes to several events, each of them counts separately.
func (p *viewPlan) fold() error {
	for _, s := range p.steps {
		p.rows[s.key].steps++
	}
	for from := 0; from < len(p.steps); {
		to := from + 1
		for to < len(p.steps) && p.steps[to].index == p.steps[from].index && p.steps[to].part == p.steps[from].part {
			to++
		}
		if err := p.foldEvent(p.steps[from:to]); err != nil {
			return &consumer.EventError{Index: p.steps[from].index, Err: err}
		}
		from = to
	}
	return nil
}

func (p *viewPlan) foldEvent(steps []step) (err error) {
	defer consumer.Recover(&err, "projection: a fold of view ", p.c.view.name)
	for i := range steps {
		s := &steps[i]
		r := &p.rows[s.key]
		if r.lastEvent == 0 && r.existed() && !p.c.exact {
			if err := r.markNormalized(p.c.table.Values); err != nil {
				return err
			}
		}
		s.fold.apply(&s.decoded, s.given, r.state)
		r.lastEvent = s.index + 1
	}
	// Several rows may now share the memory of the event, which only normalizing separates.
	normalize := !p.c.exact || slices.ContainsFunc(steps, func(s step) bool { return s.key != steps[0].key })
	for _, s := range steps {
		r := &p.rows[s.key]
		if r.lastEvent != s.index+1 {
			continue
		}
		if normalize {
			if err := r.normalize(p.c.table.Values); err != nil {
				return err
			}
		}
		if r.steps--; r.steps == 0 {
			r.docs = nil
		}
		r.gone = p.c.view.gone != nil && !p.c.keepsGone && p.c.view.gone(r.state)
		if r.gone {
			valueAt(r.state).SetZero()
		}
	}
	return nil
}

// lockKeys returns an advisory lock key for each row. A hash collision only causes extra waiting.
func (p *viewPlan) lockKeys() []int64 {
	numbers := make([]int64, len(p.keys))
	for i, k := range p.keys {
		numbers[i] = pgsql.LockKey(fmt.Sprintf("%s%s\x00%v", p.c.table.Quoted, k.tenant, k.key))
	}
	return numbers
}

// checkKeys rejects a plan whose rows another segment might also write. The supervisor then merges the segments.
func (p *viewPlan) checkKeys(ctx context.Context) error {
	if p.c.build.Segments <= 1 {
		return nil
	}
	var rules versions.KeyRules
	key := p.c.newKeyBuffer()
	for _, s := range p.steps {
		key.own.Set(reflect.ValueOf(p.keys[s.key].key))
		column, _ := p.c.table.OwnKeys()[0].Field(key.mapped)
		rules.Add(versions.WithinTenant(&p.events[s.index], p.keys[s.key].tenant), fmt.Sprint(column))
	}
	switch ok, err := rules.Confirm(ctx, p.c.background, p.c.build); {
	case err != nil:
		return errors.Join(err, consumer.ErrInterrupted) // no event is at fault
	case !ok:
		return consumer.ErrHandOver
	}
	return nil
}
