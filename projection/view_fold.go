package projection

import (
	"errors"
	"time"

	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/wire"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// A row is normalized after each event, so that a fold cannot tell where a batch has begun. A fold can change any element
// of a list or a map in place, and finding that element takes time in proportion to the row. A large row therefore takes a
// shortcut: it is copied once, and its large parts are normalized only after its last event of the batch. If that shows
// that the shortcut may have mattered, the events are folded again from the copy, without it.

// shortcutSteps is the number of remaining folds that repays the copy.
const shortcutSteps = 4

// shortcut holds what is needed to fold a row again.
type shortcut struct {
	state any    // a deep copy of the normalized state
	steps []step // those that have run since
}

// fold runs all steps, event by event. If a stored event decodes to several events, each of them counts separately.
func (p *viewPlan) fold() error {
	began := time.Now()
	for _, s := range p.steps {
		p.rows[s.key].steps++
	}
	for from := 0; from < len(p.steps); {
		to := from + 1
		for to < len(p.steps) && p.steps[to].index == p.steps[from].index && p.steps[to].part == p.steps[from].part {
			to++
		}
		if err := p.foldEvent(p.steps[from:to]); err != nil {
			if earlier, ok := errors.AsType[*consumer.EventError](err); ok {
				return earlier
			}
			return &consumer.EventError{Index: p.steps[from].index, Err: err}
		}
		from = to
	}
	p.warnIfSlow(time.Since(began))
	return nil
}

func (p *viewPlan) foldEvent(steps []step) (err error) {
	defer consumer.Recover(&err, "projection: a fold of view ", p.c.view.name)
	for i := range steps {
		s := &steps[i]
		r := &p.rows[s.key]
		if p.c.exact {
			p.beginExactStep(r)
		} else if r.lastEvent == 0 && r.existed() && !r.small {
			if err := r.markNormalized(p.c.table.Values); err != nil {
				return err
			}
		}
		if r.shortcut != nil {
			r.shortcut.steps = append(r.shortcut.steps, *s)
		}
		s.fold.apply(&s.decoded, s.given, r.state)
		r.lastEvent = s.index + 1
		r.small = false
	}
	for i := range steps {
		r := &p.rows[steps[i].key]
		r.steps--
		switch {
		case p.c.exact:
			err = p.endExactStep(r)
		case r.shortcut != nil:
			err = p.endStepInShortcut(r)
		default:
			err = p.endStep(r)
		}
		if err != nil {
			return err
		}
		if r.steps == 0 {
			r.docs = nil
			r.shortcut = nil
		}
	}
	return nil
}

// endStep normalizes all of a row, and begins a shortcut if the row is large.
func (p *viewPlan) endStep(r *row) error {
	p.pass = wire.Pass{}
	if err := p.c.normalize(r, &p.pass); err != nil {
		return err
	}
	r.small = !p.pass.Recorded
	p.c.applyGone(r)
	if r.gone || r.thorough || r.steps < shortcutSteps || !p.pass.HasLarge {
		return nil
	}
	copied := row{state: roundtrip.Copy(valueAt(r.state)).Addr().Interface()}
	r.shortcut = &shortcut{state: copied.state}
	return p.c.normalize(&copied, &wire.Pass{Copies: true})
}

// endStepInShortcut normalizes the small parts of a row, or all of it after its last step.
func (p *viewPlan) endStepInShortcut(r *row) error {
	p.pass = wire.Pass{SkipsLarge: r.steps > 0}
	if err := p.c.normalize(r, &p.pass); err != nil || p.pass.Late {
		return p.undoShortcut(r)
	}
	p.c.applyGone(r)
	return nil
}

// undoShortcut repeats the steps of a shortcut, and normalizes after each. That also finds the event that causes an error.
func (p *viewPlan) undoShortcut(r *row) error {
	again := viewPlan{c: p.c, steps: r.shortcut.steps, rows: []row{{state: r.shortcut.state, stored: true, thorough: true}}}
	r.shortcut = nil
	r.docs = nil
	r.thorough = true
	for i := range again.steps {
		s := &again.steps[i]
		parts, err := p.c.decode(nil, p.events, s.index) // a fold may have kept and changed a part of the payload
		if err != nil {
			return &consumer.EventError{Index: s.index, Err: err}
		}
		s.decoded = parts[s.part]
		s.key = 0
	}
	if err := again.fold(); err != nil {
		return err
	}
	valueAt(r.state).Set(again.stateAt(0))
	r.gone = again.rows[0].gone
	return nil
}

func (c *compiled) applyGone(r *row) {
	r.gone = c.view.gone != nil && c.view.gone(r.state)
	if r.gone && !c.keepsGone {
		valueAt(r.state).SetZero()
	}
}

// normalize sets the state of r to the value that the table would return.
func (c *compiled) normalize(r *row, pass *wire.Pass) error {
	state, columns := valueAt(r.state), c.table.Values
	for i := range columns {
		if err := columns[i].NormalizeWith(state, r.doc(columns, i), pass); err != nil {
			return c.view.explainValue(err, &columns[i], state)
		}
	}
	return nil
}

// markNormalized records the jsonb documents of a stored row as already normalized.
func (r *row) markNormalized(columns mapping.Columns) error {
	state := valueAt(r.state)
	for i := range columns {
		if !columns[i].IsDocument() {
			continue
		}
		if v, ok := columns[i].Field(state); ok && !columns[i].IsSmallAndStable(v) {
			if err := columns[i].AdoptDocument(r.doc(columns, i), v); err != nil {
				return columns[i].WrapError(err)
			}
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
