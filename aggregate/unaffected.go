package aggregate

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

// Unaffected says that a decision which produced `mine` stays right when events `by` came in between: the same decision,
// made after them, would have produced the same events. A command that meets such events, and no others, is appended
// behind them without being decided again.
//
//	aggregate.Unaffected(deposited, deposited, withdrawn) // a deposit is always right
//	aggregate.Unaffected(withdrawn, deposited)            // money that came in does no harm; another withdrawal may
//
// It has a direction, and it is a promise about every decision of the type's commands: a wrong one breaks a rule of the
// domain without an error. Nothing of an event of mine may come from the state either, such as a balance or a running
// number. Several declarations for the same mine add up. A decision with several kinds of events stays right only if each
// of them does.
//
// A command is decided again all the same when its [Work] has looked at the aggregate in another way: by asking for its
// State or Version, by a decision that was refused or had no events, or under [IfVersion]. What a decision copies out of
// the state into variables of the run is not noticed: use State for that.
func Unaffected(decided eventstore.AnyEventType, by ...eventstore.AnyEventType) TypeOption {
	return typeOptionFunc(func(c *typeConfig) { c.unaffected = append(c.unaffected, unaffectedRule{decided, by}) })
}

type unaffectedRule struct {
	decided eventstore.AnyEventType
	by      []eventstore.AnyEventType
}

// mergeRules holds the wire names of the events that leave a decision right, by the wire name of what was decided.
type mergeRules map[string]map[string]bool

func newMergeRules(catalog *eventstore.Catalog, rules []unaffectedRule) (mergeRules, error) {
	u := mergeRules{}
	for _, rule := range rules {
		if rule.decided == nil || len(rule.by) == 0 {
			return nil, fmt.Errorf("Unaffected names no events: say by which events which decision stays right, or leave it out")
		}
		decided := rule.decided.Name()
		if u[decided] == nil {
			u[decided] = map[string]bool{}
		}
		for _, by := range append(rule.by[:len(rule.by):len(rule.by)], rule.decided) {
			if by == nil || !catalog.Contains(by.Name()) {
				return nil, fmt.Errorf("Unaffected names %s, which is not in the catalog: add it there, or name an event of this type", nameOf(by))
			}
		}
		for _, by := range rule.by {
			u[decided][by.Name()] = true
		}
	}
	return u, nil
}

func nameOf(t eventstore.AnyEventType) string {
	if t == nil {
		return "nil"
	}
	return fmt.Sprintf("%q", t.Name())
}

// allows reports whether a decision that produced all of mine stays right when an event came in between.
func (u mergeRules) allows(decided []eventstore.EventData, by string) bool {
	for i := range decided {
		if !u[decided[i].Type][by] {
			return false
		}
	}
	return len(decided) > 0
}

// mergeable reports whether there are events behind which what is pending could be appended as it is.
func (m *typedMember[S, E]) mergeable() bool {
	if m.creating || m.stateObserved || !m.canMerge || len(m.pending) == 0 {
		return false
	}
	for i := range m.pending {
		if len(m.repository.typ.unaffected[m.pending[i].Type]) == 0 {
			return false
		}
	}
	return true
}

// merge reads what has come in between, and if it leaves the decisions right, puts what is pending behind it. False
// means that the aggregate must decide again. What was read is kept for that.
// Errors are dropped, because the next load meets them again.
func (m *typedMember[S, E]) merge(ctx context.Context) bool {
	if !m.mergeable() {
		return false
	}
	r, from := m.repository, m.base.version
	next := loaded[S]{stateInfo: stateInfo{erasures: m.base.erasures}}
	if from > 0 {
		state, err := m.resumePoint.state.restore()
		if err != nil {
			return false
		}
		next = loaded[S]{state: state, stateInfo: m.resumePoint.stateInfo}
	}
	valid := true
	found, err := r.foldAfter(&next, m.id, r.store.ReadStream(ctx, m.id, eventstore.Range{From: from}), m.base.endsWith, func(by string) {
		valid = valid && r.typ.unaffected.allows(m.pending, by)
	})
	if err != nil || !found {
		return false
	}
	m.setBase(next)
	if !valid || next.version == from {
		return false
	}
	m.state, err = m.foldPending(m.state)
	return err == nil
}
