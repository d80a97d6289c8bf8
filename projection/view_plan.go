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
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// viewPlan is the [consumer.Plan] of one attempt to apply a batch of events. It lists the affected keys and the folds
// to run on their rows.
type viewPlan struct {
	c      *compiled
	events []eventstore.RecordedEvent
	shared []any // the decoded payloads of some of the events that are being added
	steps  []step
	index  keyIndex // into keys and rows
	keys   []rowKey
	rows   []row
	args   []any // the keys, encoded as SQL arguments
	// mapped holds the keys as addressable values. keyAt fills it, so keys must be complete by then.
	mapped reflect.Value
	// partial is set if the rows are written together with others, and unread if they are written without a load.
	partial, unread bool
	pass            wire.Pass        // reused for each step
	details         versions.Details // zero unless the view is exact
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
	unchecked bool           // the view is exact, and lossy is out of date
	thorough  bool           // it takes no shortcut
	small     bool           // it has been normalized since its last fold, and none of its documents needs a node in docs
	lastEvent int            // 1 + the index of its latest event, or 0
	baseSize  int            // for a [bulkFold], its bytes apart from what the state refers to
	steps     int            // folds still to run
	docs      []wire.DocNode // by column
	shortcut  *shortcut      // nil unless it takes one
	lossy     *lossyRow      // nil unless the view is exact, and the table cannot keep all of state
	unique    *uniqueValues  // nil unless it was loaded from a table with a unique index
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

// Relaxed returns true: a view's commits need not be durable, because its rows can be recomputed from the log.
func (c *compiled) Relaxed() bool { return true }

func (c *compiled) Plan(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	if err := c.restoreIndexes(ctx); err != nil {
		return nil, err
	}
	if c.background != nil { // an inline view uses its caller's transaction
		if err := c.merges.Learn(ctx, c.background, c.build.Store, events); err != nil {
			return nil, errors.Join(err, consumer.ErrInterrupted) // no event is at fault
		}
	}
	p, err := c.plan(events)
	if err == nil {
		err = p.checkKeys(ctx, p.steps)
	}
	if err != nil {
		return nil, err
	}
	p.rows = c.newRows(len(p.keys))
	return p, nil
}

// plan decodes the events and collects their keys and folds, without using the database. The caller adds the rows.
func (c *compiled) plan(events []eventstore.RecordedEvent) (*viewPlan, error) {
	c = c.in(len(events) > 0 && tenancy.Of(&events[0].EventData) != "") // an inline view knows the store only by its events
	p := &viewPlan{c: c, keys: make([]rowKey, 0, len(events)), index: keyIndex{sizeHint: len(events)}}
	if err := p.addEvents(events); err != nil {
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

// addEvents adds the steps of events, and the keys that the plan lacks.
func (p *viewPlan) addEvents(events []eventstore.RecordedEvent) (err error) {
	first := len(p.events)
	if first == 0 {
		p.events = slices.Clip(events)
	} else {
		p.events = append(p.events, events...)
	}
	p.steps = slices.Grow(p.steps, len(events))
	scratch := p.c.newKeyBuffer()
	var parts []decoded
	for i := range events {
		if !p.c.filter.passes(&events[i]) {
			continue
		}
		if i < len(p.shared) && p.shared[i] != nil {
			parts = append(parts[:0], decoded{i, p.c.asSeen(&events[i]), p.shared[i]})
		} else {
			parts, err = p.c.decode(parts[:0], events, i)
		}
		for n := 0; n < len(parts) && err == nil; n++ {
			parts[n].index += first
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
		if f.kind == viewcheck.StreamID && !p.c.view.sharedIDs {
			if err := p.c.merges.Admit(d.event.Stream.Category); err != nil {
				return err
			}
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

// addStep adds s for the row of key.
func (p *viewPlan) addStep(s step, key *keyBuffer) (err error) {
	if s.key, err = p.rowOf(key); err == nil {
		p.steps = append(p.steps, s)
	}
	return err
}

// rowOf normalizes key, and returns its index. It adds a new key to the plan.
func (p *viewPlan) rowOf(key *keyBuffer) (int, error) {
	n, known := p.index.known(key)
	if known {
		return n, nil
	}
	if err := p.c.table.Keys.Normalize(key.mapped); err != nil {
		return 0, err
	}
	if n = p.index.number(key, len(p.keys)); n == len(p.keys) {
		p.keys = append(p.keys, key.rowKey())
	}
	return n, nil
}

func (p *viewPlan) Load(b *pgx.Batch) {
	if len(p.keys) == 0 {
		return
	}
	sql, several := p.c.table.LoadSQL, len(p.keys) > 1 || p.partial
	if several { // they may exchange unique values
		sql = p.c.table.LoadUniqueSQL
	}
	b.Queue(sql, p.args...).Query(func(rows pgx.Rows) (err error) {
		defer consumer.Recover(&err, "projection: reading a row of view ", p.c.view.name)
		cells, targets := p.c.table.Values.Cells()
		var n int64
		targets = append([]any{&n}, targets...)
		var indexes *string
		if several {
			targets = append(targets, &indexes)
		}
		var unique mapping.Columns
		for rows.Next() {
			if err := rows.Scan(targets...); err != nil {
				return fmt.Errorf("projection: read a row of %s: %w", p.c.table.Quoted, err)
			}
			r := &p.rows[n-1]
			r.stored = true
			if err := p.c.table.Values.Restore(cells, valueAt(r.state)); err != nil {
				return fmt.Errorf("projection: read a row of %s: %w", p.c.table.Quoted, err)
			}
			if indexes == nil {
				continue
			}
			if unique == nil {
				unique = p.c.table.UniqueIn(*indexes)
			}
			r.unique = uniqueValuesOf(unique, valueAt(r.state))
		}
		return p.c.table.ExplainNarrowColumn(rows.Err())
	})
	p.queueDetails(b)
}

// Apply only reads with the transaction, and queues its writes on b.
func (p *viewPlan) Apply(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
	if err := p.restoreStates(ctx, tx, p.steps, 0); err != nil {
		return err
	}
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
	p.queueLoss(b)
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
	values, bad, err := p.c.table.Values.Args(len(upserts), func(i int) reflect.Value { return p.storedAt(upserts[i]) })
	if err != nil {
		return &consumer.EventError{Index: p.rows[upserts[bad]].lastEvent - 1, Err: err}
	}
	args = append(args, values...)
	var upsert *pgx.QueuedQuery
	if frees := p.updateUniqueValues(upserts); len(upserts) > 1 && (frees || p.unread) {
		send, write := p.c.table.SwapSQL(p.c.view.ConsumerRef().Store)
		b.Queue(send, args...)
		upsert = b.Queue(write)
	} else {
		upsert = b.Queue(p.c.table.UpsertSQL, args...)
	}
	upsert.Fn = func(results pgx.BatchResults) error {
		_, err := results.Exec()
		return p.c.table.ExplainNarrowColumn(err)
	}
	return nil
}

func (p *viewPlan) stateAt(i int) reflect.Value { return valueAt(p.rows[i].state) }

// lockKeys returns an advisory lock key for each row. A hash collision only causes extra waiting.
func (p *viewPlan) lockKeys() []int64 {
	numbers := make([]int64, len(p.keys))
	for i, k := range p.keys {
		numbers[i] = pgsql.LockKey(fmt.Sprintf("%s%s\x00%v", p.c.table.Quoted, k.tenant, k.key))
	}
	return numbers
}

// checkKeys rejects a plan whose rows another segment might also write. The supervisor then merges the segments.
func (p *viewPlan) checkKeys(ctx context.Context, steps []step) error {
	if p.c.build.Segments <= 1 {
		return nil
	}
	var rules versions.KeyRules
	key := p.c.newKeyBuffer()
	for _, s := range steps {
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
