package aggregate

import (
	"context"
	"fmt"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
)

// Unaffected declares that concurrent events of the types in by cannot invalidate a decision that produced an event of
// type decided. A command that conflicts only with such events is merged: its events are appended after them, with the
// same IDs, and it is not decided again. Commands that wait for one aggregate in the same process need no merge; they
// are decided in turn.
//
//	aggregate.Unaffected(deposited, deposited, withdrawn) // a deposit is always valid
//	aggregate.Unaffected(withdrawn, deposited)            // a withdrawal stays valid after a deposit
//
// The declaration is not symmetric, and must hold for every command of the aggregate type. The decided event must not
// contain values from the state, such as a balance or a sequence number. A wrong declaration silently breaks a business
// rule, so test that concurrent commands give the same results as some serial order.
//
// Several declarations for one event type add up. A decision with several event types is merged only if all of them
// allow it.
//
// A command is still decided again if it has observed the state in another way: through [Member.State],
// [Member.Version] or [IfVersion], or through a decision that returned an error or no events. Values that a decision
// copies from the state into outer variables cannot be detected, so read them with Member.State.
func Unaffected(decided eventstore.AnyEventType, by ...eventstore.AnyEventType) TypeOption {
	return typeOptionFunc(func(c *typeConfig) { c.unaffected = append(c.unaffected, unaffectedRule{decided, by}) })
}

type unaffectedRule struct {
	decided eventstore.AnyEventType
	by      []eventstore.AnyEventType
}

// mergeRules maps the stored name of a decided event to the names of the events that cannot invalidate it.
type mergeRules map[string]map[string]bool

func newMergeRules(catalog *eventstore.Catalog, rules []unaffectedRule) (mergeRules, error) {
	allowed := mergeRules{}
	for _, rule := range rules {
		if rule.decided == nil || len(rule.by) == 0 {
			return nil, fmt.Errorf("Unaffected names no events: pass the decided event and at least one concurrent event")
		}
		decided := rule.decided.Name()
		if allowed[decided] == nil {
			allowed[decided] = map[string]bool{}
		}
		for _, by := range append(slices.Clip(rule.by), rule.decided) {
			if by == nil || !catalog.Contains(by.Name()) {
				return nil, fmt.Errorf("Unaffected names %s, which is not in the catalog: add it there, or name an event of this type", nameOf(by))
			}
		}
		for _, by := range rule.by {
			allowed[decided][by.Name()] = true
		}
	}
	return allowed, nil
}

func nameOf(t eventstore.AnyEventType) string {
	if t == nil {
		return "nil"
	}
	return fmt.Sprintf("%q", t.Name())
}

// allows reports whether all decided events stay valid after a concurrent event of type by.
func (allowed mergeRules) allows(decided []eventstore.EventData, by string) bool {
	for i := range decided {
		if !allowed[decided[i].Type][by] {
			return false
		}
	}
	return len(decided) > 0
}

// mergeable reports whether the pending events could be merged after some concurrent events.
func (m *member) mergeable() bool {
	if m.creating || m.stateObserved || !m.canMerge || len(m.pending) == 0 || m.periodStart > 0 {
		return false
	}
	for i := range m.pending {
		if len(m.repository.typ.mergeRules[m.pending[i].Type]) == 0 {
			return false
		}
	}
	return true
}

// merge reads the concurrent events and, if the rules allow it, rebases the pending events onto them. If it returns
// false, the command must decide again, and the next load reuses the events that merge has read. merge ignores errors,
// because that load reports them.
func (m *member) merge(ctx context.Context) bool {
	if !m.mergeable() {
		return false
	}
	r, from := m.repository, m.base.version
	next := loaded{stateInfo: stateInfo{erasures: m.base.erasures}}
	if from > 0 {
		state, err := m.resumePoint.state.restore()
		if err != nil {
			return false
		}
		next = loaded{state: state, stateInfo: m.resumePoint.stateInfo}
	}
	valid := true
	found, err := r.foldAfter(&next, m.id, r.readForFold(ctx, m.id, eventstore.Range{From: from}), m.base.endsWith, func(by string) {
		valid = valid && r.typ.mergeRules.allows(m.pending, by)
	})
	if err != nil || !found {
		return false
	}
	m.setBase(next)
	if !valid || next.version == from || next.closed {
		return false
	}
	m.state, err = m.foldPending(m.state, 0)
	return err == nil
}
