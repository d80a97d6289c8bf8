package projection

import (
	"context"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/logscan"
)

// A rebuild folds the usual events of a scan directly, without a copy of each. An event is usual if it has one payload, one
// fold and one row, and nothing is wrong with it. From the first other event of a batch on, [bulkFold.Add] does the work, and
// reports any error. Views that are built together share each decoded payload that no fold can change.

// streamBytes estimates the memory of an element of directFolds.streams, without its name.
const streamBytes = 48

// directFolds is the state of [bulkFold.AddPart].
type directFolds struct {
	byType map[string]directFold // by the current name of an event type
	steps  []directStep
	// immutable has the current names of the event types whose payloads no fold can change.
	immutable map[string]bool
	// streams has the rows of the stored stream names that are known to be usual. It is nil unless all folds treat a stream alike.
	streams map[string]int32
	// normalizes is false if a state needs no normalizing after each event.
	normalizes bool
	// event is the one that a key function or a fold receives. Its strings belong to a block.
	event   eventstore.RecordedEvent
	decoded decoded
}

type directFold struct {
	*untypedFold
	immutable bool // no fold can change its payloads
}

// directStep is the [step] of an event in a block.
type directStep struct {
	event, row int32
	payload    any
}

func (c *compiled) newDirectFolds() directFolds {
	d := directFolds{byType: map[string]directFold{}, immutable: map[string]bool{}}
	for t := range c.folds {
		name, _ := inner.Of(c.catalog).TypeName(t)
		d.immutable[name] = isImmutable(t)
	}
	// Normalizing a document is only quick with all steps of its row at hand.
	if !c.exact && slices.ContainsFunc(c.table.Values, func(column mapping.Column) bool { return column.IsDocument() }) || c.metUnstorable.Load() {
		return d
	}
	if !slices.ContainsFunc(c.view.folds, func(f *untypedFold) bool {
		return f.kind != viewcheck.StreamID || f.category != c.view.folds[0].category
	}) {
		d.streams = map[string]int32{}
	}
	d.normalizes = !c.exact && (!hasFixedSize(c.stateSlice.Elem()) || slices.ContainsFunc(c.table.Values, func(column mapping.Column) bool { return column.Normalize != nil }))
	for t, folds := range c.folds {
		if name, _ := inner.Of(c.catalog).TypeName(t); len(folds) == 1 && folds[0].key != nil {
			d.byType[name] = directFold{folds[0], d.immutable[name]}
		}
	}
	return d
}

// Needs implements [consumer.BlockBulk].
func (b *bulkFold) Needs() (needs eventlog.Needs) {
	for _, f := range b.buffer.c.view.folds {
		needs |= f.keyNeeds | f.needs
	}
	if b.buffer.c.exact { // see [viewPlan.restoreStates]
		needs |= eventlog.NeedsVersion
	}
	return needs
}

// AddPart implements [consumer.BlockBulk].
func (b *bulkFold) AddPart(ctx context.Context, db pgsql.DB, part logscan.Part) (full bool, err error) {
	rest := part.Indexes
	if b.large == 0 && len(b.buffer.steps) == 0 { // otherwise events wait for each other
		folds := make([]directFold, len(part.Block.Types))
		for kind, name := range part.Block.Types {
			folds[kind] = b.direct.byType[name]
		}
		rest = rest[b.planDirectly(part, folds):]
		if err := b.addDirectRows(ctx, db, part.Block); err != nil {
			return false, err
		}
		if err := b.foldDirectly(part.Block, folds); err != nil {
			return false, err
		}
		b.endPage()
		b.direct.event, b.direct.decoded = eventstore.RecordedEvent{}, decoded{}
	}
	if len(rest) == 0 {
		return b.size >= bulkMemory, nil
	}
	events, err := part.Block.Events(rest)
	if err != nil {
		return false, err
	}
	b.buffer.shared = b.direct.sharedPayloads(b.buffer.c, part, rest)
	defer func() { b.buffer.shared = nil }()
	return b.Add(ctx, db, events)
}

// sharedPayloads returns the payloads that the views share for some events of a part, and nil for each of the others.
func (d *directFolds) sharedPayloads(c *compiled, part logscan.Part, indexes []int32) (payloads []any) {
	shared := part.Payloads(c.catalog)
	if shared == nil || part.Block.Personal {
		return nil
	}
	defer func() { _ = recover() }() // Add meets the panic again
	payloads = make([]any, len(indexes))
	for n, i := range indexes {
		if d.immutable[part.Block.Types[part.Block.Kinds[i]]] {
			payloads[n] = d.decode(c, part.Block, int(i), directFold{immutable: true}, shared)
		}
	}
	d.event = eventstore.RecordedEvent{}
	return payloads
}

// load sets the parts of d.event that a function needs to those of event i. It leaves the tenant out of the stream's ID.
func (d *directFolds) load(c *compiled, block *eventlog.Block, i int, needs eventlog.Needs) error {
	e := &d.event
	if block.Place(i, e); e.Flags&eventstore.FlagTenant != 0 && !c.storedIDs {
		e.Stream = e.ShortStream()
	}
	if needs == 0 {
		return nil
	}
	return block.Details(i, e)
}

// planDirectly adds the steps and the keys of the first events of a part, while they are usual. It returns their number.
func (b *bulkFold) planDirectly(part logscan.Part, folds []directFold) (n int) {
	defer func() { _ = recover() }() // Add meets the panic again
	c, d, block := b.buffer.c, &b.direct, part.Block
	// Most lookups in a large map miss the processor's cache. In a loop that does nothing else, they wait for the memory together.
	steps := slices.Grow(d.steps, len(part.Indexes))[:len(part.Indexes)]
	for n, i := range part.Indexes {
		row, known := d.streams[block.Stream(int(i))]
		if !known {
			row = -1
		}
		steps[n] = directStep{event: i, row: row}
	}
	d.steps = steps[:0]
	shared, key := part.Payloads(c.catalog), c.newKeyBuffer()
	for ; n < len(steps); n++ {
		s := steps[n]
		i, f := int(s.event), folds[block.Kinds[s.event]]
		if f.untypedFold == nil || s.row < 0 && d.load(c, block, i, f.keyNeeds) != nil {
			return n
		}
		if s.row < 0 && f.category != "" && f.category != d.event.Stream.Category {
			if c.filter.passes(&d.event) {
				return n
			}
			continue
		}
		if s.payload = d.decode(c, block, i, f, shared); s.payload == nil || s.row < 0 && !b.findRow(&s, f, block, &key) {
			return n
		}
		d.steps = append(d.steps, s)
	}
	return n
}

// decode returns the payload of event i, or nil if it has not exactly one.
func (d *directFolds) decode(c *compiled, block *eventlog.Block, i int, f directFold, shared []atomic.Value) any {
	if shared != nil {
		if payload := shared[i].Load(); payload != nil {
			return payload
		}
	}
	block.Payload(i, &d.event)
	shares := shared != nil && f.immutable && !personal.IsEnvelope(d.event.Data) // each view asks for the keys of personal values
	payload, err := c.catalog.Decode(d.event)
	if err == nil && shares {
		shared[i].Store(payload)
	}
	return payload
}

// findRow sets the row of s, whose event is loaded. It reports false if the event is not usual.
func (b *bulkFold) findRow(s *directStep, f directFold, block *eventlog.Block, key *keyBuffer) bool {
	p, c, d := &b.buffer, b.buffer.c, &b.direct
	tenant, err := c.table.TenantOf(&d.event.EventData)
	if err != nil || f.kind == viewcheck.StreamID && !c.view.sharedIDs && !c.merges.Knows(d.event.Stream.Category) {
		return false
	}
	if tenant != key.tenant.String() {
		key.tenant.SetString(strings.Clone(tenant))
	}
	d.decoded = decoded{event: &d.event, payload: s.payload}
	f.key(&d.decoded, key.pointer)
	row, err := p.rowOf(key)
	if s.row = int32(row); err == nil && d.streams != nil {
		name := block.Stream(int(s.event))
		if _, known := d.streams[name]; !known {
			d.streams[strings.Clone(name)] = s.row
			b.size += streamBytes + len(name)
		}
	}
	return err == nil
}

// addDirectRows is [bulkFold.addRows] for direct steps.
func (b *bulkFold) addDirectRows(ctx context.Context, db pgsql.DB, block *eventlog.Block) (err error) {
	p := &b.buffer
	if p.c.exact && len(p.keys) > len(p.rows) {
		var firsts []int32
		for _, s := range b.direct.steps {
			if int(s.row) == len(p.rows)+len(firsts) {
				firsts = append(firsts, s.event)
			}
		}
		if p.events, err = block.Events(firsts); err != nil {
			return err
		}
		for n := range p.events {
			p.steps = append(p.steps, step{decoded: decoded{index: n, event: &p.events[n]}, key: len(p.rows) + n})
		}
	}
	return b.addRows(ctx, db, p.steps)
}

// foldDirectly runs the direct steps. It leaves the stored form of an exact view's rows to [viewPlan.checkStates].
func (b *bulkFold) foldDirectly(block *eventlog.Block, folds []directFold) (err error) {
	p, c, d, i := &b.buffer, b.buffer.c, &decoded{event: &b.direct.event}, 0
	inFold := false
	defer func() {
		if err == nil {
			return
		}
		// A fold that panics has not changed a state without references, so the earlier events need no second run.
		intact := inFold && !c.exact && isImmutable(c.stateSlice.Elem())
		err = &consumer.FoldError{At: eventstore.PositionAt(block.Positions[i]), Err: err, Intact: intact}
		for n := range p.rows {
			if r := &p.rows[n]; !r.stored && !r.folded && r.lastEvent == 0 { // only a later event has this key
				r.gone = true
			}
		}
	}()
	defer consumer.Recover(&err, "projection: a fold of view ", c.view.name)
	for _, s := range b.direct.steps {
		i, d.payload = int(s.event), s.payload
		f, r := folds[block.Kinds[i]], &p.rows[s.row]
		if f.needs != 0 {
			if err := b.direct.load(c, block, i, f.needs); err != nil {
				return err
			}
		}
		inFold = true
		f.apply(d, nil, r.state)
		inFold = false
		if r.lastEvent, r.unchecked = 1, c.exact; b.direct.normalizes {
			p.pass = wire.Pass{}
			if err := c.normalize(r, &p.pass); err != nil {
				return err
			}
		}
		c.applyGone(r)
	}
	return nil
}

// checkStates finds the stored forms that direct steps have left open. It cannot tell which event has made a state that
// cannot be stored, so the view then takes no more direct steps.
func (p *viewPlan) checkStates() (err error) {
	checked := false
	defer func() { // also after a panic
		if !checked {
			p.c.metUnstorable.Store(true)
		}
	}()
	for i := 0; i < len(p.rows) && err == nil; i++ {
		if r := &p.rows[i]; r.unchecked && !r.gone {
			r.lossy, err = p.c.findLoss(r.state)
		}
	}
	checked = err == nil
	return err
}

// isImmutable reports whether a copy of a value of type t gives no way to change the original.
func isImmutable(t reflect.Type) bool { return consistsOf(t, reflect.String) }

// hasFixedSize reports whether values of type t refer to no memory of their own.
func hasFixedSize(t reflect.Type) bool { return consistsOf(t, reflect.Bool) }

// consistsOf reports whether t has only booleans, numbers, times and values of one more kind.
func consistsOf(t reflect.Type, kind reflect.Kind) bool {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return true
	case t.Kind() == reflect.Array:
		return consistsOf(t.Elem(), kind)
	case t.Kind() == reflect.Struct:
		for field := range t.Fields() {
			if !consistsOf(field.Type, kind) {
				return false
			}
		}
		return true
	}
	return t.Kind() <= reflect.Complex128 || t.Kind() == kind
}
