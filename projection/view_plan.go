package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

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
type viewPlan[K comparable, S any] struct {
	c      *compiled[K, S]
	events []eventstore.RecordedEvent
	steps  []step[S]
	index  map[mapping.Key[K]]int // into keys and rows
	keys   []mapping.Key[K]
	rows   []row[S]
	args   []any // the keys, encoded as SQL arguments
}

// step is one call of a fold. event and key are indexes into the plan, and part numbers the parts of a split event.
type step[S any] struct {
	event, part, key int
	fold             func(S) S
}

// row is the state of one key while a batch is folded.
type row[S any] struct {
	state     S
	stored    bool           // the table has the row
	gone      bool           // the row is deleted as of its latest event
	lastEvent int            // 1 + the index of its latest event, or 0
	steps     int            // folds still to run
	docs      []wire.DocNode // by column
}

// markNormalized records the jsonb documents of a stored row as already normalized.
func (r *row[S]) markNormalized(columns mapping.Columns) error {
	for i := range columns {
		if v, ok := columns[i].Field(reflect.ValueOf(&r.state).Elem()); ok && columns[i].IsDocument() {
			if err := columns[i].AdoptDocument(r.doc(columns, i), v); err != nil {
				return columns[i].WrapError(err)
			}
		}
	}
	return nil
}

// normalize sets the state to the value that the table would return.
func (r *row[S]) normalize(columns mapping.Columns) error {
	for i := range columns {
		if err := columns[i].NormalizeIn(reflect.ValueOf(&r.state).Elem(), r.doc(columns, i)); err != nil {
			return err
		}
	}
	return nil
}

func (r *row[S]) doc(columns mapping.Columns, i int) *wire.DocNode {
	if !columns[i].IsDocument() {
		return nil
	}
	if r.docs == nil {
		r.docs = make([]wire.DocNode, len(columns))
	}
	return &r.docs[i]
}

// Relaxed returns true: a view's commits need not be durable, because its rows can be recomputed from the log.
func (c *compiled[K, S]) Relaxed() bool { return true }

func (c *compiled[K, S]) Plan(ctx context.Context, events []eventstore.RecordedEvent) (consumer.Plan, error) {
	return c.checkedPlan(ctx, events)
}

// checkedPlan calls plan, and then checks that no other segment can write the same rows.
func (c *compiled[K, S]) checkedPlan(ctx context.Context, events []eventstore.RecordedEvent) (*viewPlan[K, S], error) {
	p, err := c.plan(events)
	if err == nil && c.build.Segments > 1 {
		err = p.checkKeys(ctx, c.background, c.build)
	}
	return p, err
}

// plan decodes the events and collects their keys and folds, without using the database.
func (c *compiled[K, S]) plan(events []eventstore.RecordedEvent) (*viewPlan[K, S], error) {
	c = c.in(len(events) > 0 && tenancy.Of(&events[0].EventData) != "") // the inline hook knows the store only by its events
	p := &viewPlan[K, S]{c: c, events: events, index: make(map[mapping.Key[K]]int, len(events))}
	p.steps, p.keys = make([]step[S], 0, len(events)), make([]mapping.Key[K], 0, len(events))
	firstEvent := make([]int, 0, len(events)) // by key
	var parts []decoded
	var err error
	for i := range events {
		known := len(p.keys)
		parts, err = c.decode(parts[:0], events, i)
		for n := 0; n < len(parts) && err == nil; n++ {
			err = p.visit(parts[n], n)
		}
		if err != nil {
			return nil, &consumer.EventError{Index: i, Err: err}
		}
		for range p.keys[known:] {
			firstEvent = append(firstEvent, i)
		}
	}
	p.rows = make([]row[S], len(p.keys))
	args, bad, err := c.table.Keys.Args(len(p.keys), p.keyAt)
	if err != nil {
		return nil, &consumer.EventError{Index: firstEvent[bad], Err: err}
	}
	p.args = args
	return p, nil
}

func (p *viewPlan[K, S]) keyAt(i int) reflect.Value { return p.keys[i].For(p.c.table) }

// visit calls the key functions for one part of an event and adds a step for each key.
func (p *viewPlan[K, S]) visit(d decoded, part int) (err error) {
	defer consumer.Recover(&err, "projection: a key function of view ", p.c.view.Name)
	for _, f := range p.c.folds[reflect.TypeOf(d.payload)] {
		if f.key == viewcheck.StreamID {
			p.c.merges.See(d.event.Stream.Category)
		}
		tenant, keyErr := p.c.table.TenantOf(&d.event.EventData)
		err := f.visit(d.payload, d.event, func(key K, fold func(S) S) {
			k := mapping.Key[K]{Tenant: tenant, Key: key}
			if err := p.c.table.Keys.Normalize(k.For(p.c.table)); err != nil && keyErr == nil {
				keyErr = err
			}
			n, ok := p.index[k]
			if !ok {
				n = len(p.keys)
				p.index[k] = n
				p.keys = append(p.keys, k)
			}
			p.steps = append(p.steps, step[S]{d.index, part, n, fold})
		})
		if err = cmp.Or(err, keyErr); err != nil {
			return err
		}
	}
	return nil
}

func (p *viewPlan[K, S]) Load(b *pgx.Batch) {
	if len(p.keys) == 0 {
		return
	}
	b.Queue(p.c.table.LoadSQL, p.args...).Query(func(rows pgx.Rows) (err error) {
		defer consumer.Recover(&err, "projection: reading a row of view ", p.c.view.Name)
		cells, targets := p.c.table.Values.Cells()
		var n int64
		targets = append([]any{&n}, targets...)
		for rows.Next() {
			if err := rows.Scan(targets...); err != nil {
				return fmt.Errorf("projection: read a row of %s: %w", p.c.table.Quoted, err)
			}
			r := &p.rows[n-1]
			r.stored = true
			if err := p.c.table.Values.Restore(cells, reflect.ValueOf(&r.state).Elem()); err != nil {
				return fmt.Errorf("projection: read a row of %s: %w", p.c.table.Quoted, err)
			}
		}
		return p.c.table.ExplainNarrowColumn(rows.Err())
	})
}

// Apply only queues statements on b, and does not use the transaction.
func (p *viewPlan[K, S]) Apply(_ context.Context, _ pgx.Tx, b *pgx.Batch) error {
	if err := p.fold(); err != nil {
		return err
	}
	upserts, gone := p.changes()
	return p.write(b, upserts, gone)
}

// changes returns the indexes of the rows to store and of the rows to delete.
func (p *viewPlan[K, S]) changes() (upserts, gone []int) {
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

func (p *viewPlan[K, S]) write(b *pgx.Batch, upserts, gone []int) error {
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

func (p *viewPlan[K, S]) stateAt(i int) reflect.Value {
	return reflect.ValueOf(&p.rows[i].state).Elem()
}

// fold runs all steps, event by event. If a stored event decodes to several events, each of them counts separately.
func (p *viewPlan[K, S]) fold() error {
	for _, s := range p.steps {
		p.rows[s.key].steps++
	}
	for from := 0; from < len(p.steps); {
		to := from + 1
		for to < len(p.steps) && p.steps[to].event == p.steps[from].event && p.steps[to].part == p.steps[from].part {
			to++
		}
		if err := p.foldEvent(p.steps[from:to]); err != nil {
			return &consumer.EventError{Index: p.steps[from].event, Err: err}
		}
		from = to
	}
	return nil
}

func (p *viewPlan[K, S]) foldEvent(steps []step[S]) (err error) {
	defer consumer.Recover(&err, "projection: a fold of view ", p.c.view.Name)
	for _, s := range steps {
		r := &p.rows[s.key]
		if r.lastEvent == 0 && r.stored {
			if err := r.markNormalized(p.c.table.Values); err != nil {
				return err
			}
		}
		r.state, r.lastEvent = s.fold(r.state), s.event+1
	}
	for _, s := range steps {
		r := &p.rows[s.key]
		if r.lastEvent != s.event+1 {
			continue
		}
		if err := r.normalize(p.c.table.Values); err != nil {
			return err
		}
		if r.steps--; r.steps == 0 {
			r.docs = nil
		}
		r.gone = p.c.view.Gone != nil && p.c.view.Gone(r.state)
		if r.gone {
			var zero S
			r.state = zero
		}
	}
	return nil
}

// lockKeys returns an advisory lock key for each row. A hash collision only causes extra waiting.
func (p *viewPlan[K, S]) lockKeys() []int64 {
	numbers := make([]int64, len(p.keys))
	for i, k := range p.keys {
		numbers[i] = pgsql.LockKey(fmt.Sprintf("%s%s\x00%v", p.c.table.Quoted, k.Tenant, k.Key))
	}
	return numbers
}

// checkKeys rejects a plan whose rows another segment might also write. The supervisor then merges the segments.
func (p *viewPlan[K, S]) checkKeys(ctx context.Context, pool *pgxpool.Pool, b versions.Build) error {
	var rules versions.KeyRules
	for _, s := range p.steps {
		column, _ := p.c.table.OwnKeys()[0].Field(p.keyAt(s.key))
		rules.Add(versions.WithinTenant(&p.events[s.event], p.keys[s.key].Tenant), fmt.Sprint(column))
	}
	switch ok, err := rules.Confirm(ctx, pool, b); {
	case err != nil:
		return errors.Join(err, consumer.ErrInterrupted) // no event is at fault
	case !ok:
		return consumer.ErrHandOver
	}
	return nil
}
