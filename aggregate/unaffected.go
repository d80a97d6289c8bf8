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
func Unaffected(mine eventstore.AnyEventType, by ...eventstore.AnyEventType) TypeOption {
	return typeOptionFunc(func(c *typeConfig) { c.unaffected = append(c.unaffected, unaffectedRule{mine, by}) })
}

type unaffectedRule struct {
	mine eventstore.AnyEventType
	by   []eventstore.AnyEventType
}

// unaffected holds the wire names of the events that leave a decision right, by the wire name of what was decided.
type unaffected map[string]map[string]bool

func newUnaffected(catalog *eventstore.Catalog, rules []unaffectedRule) (unaffected, error) {
	u := unaffected{}
	for _, rule := range rules {
		if rule.mine == nil || len(rule.by) == 0 {
			return nil, fmt.Errorf("Unaffected names no events: say by which events which decision stays right, or leave it out")
		}
		mine := rule.mine.Name()
		if u[mine] == nil {
			u[mine] = map[string]bool{}
		}
		for _, by := range append(rule.by[:len(rule.by):len(rule.by)], rule.mine) {
			if by == nil || !catalog.Contains(by.Name()) {
				return nil, fmt.Errorf("Unaffected names %s, which is not in the catalog: add it there, or name an event of this type", nameOf(by))
			}
		}
		for _, by := range rule.by {
			u[mine][by.Name()] = true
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

// stands reports whether a decision that produced all of mine stays right when an event came in between.
func (u unaffected) stands(mine []eventstore.EventData, by string) bool {
	for i := range mine {
		if !u[mine[i].Type][by] {
			return false
		}
	}
	return len(mine) > 0
}

// mergeable reports whether there are events behind which what is pending could be appended as it is.
func (m *memberOf[S, E]) mergeable() bool {
	if m.create || m.asked || !m.canMerge || len(m.pending) == 0 {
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
func (m *memberOf[S, E]) merge(ctx context.Context) bool {
	if !m.mergeable() {
		return false
	}
	r, from := m.repository, m.base.version
	next := loaded[S]{trail: trail{erasures: m.base.erasures}}
	if from > 0 {
		state, err := m.aside.state.open()
		if err != nil {
			return false
		}
		next = loaded[S]{state: state, trail: m.aside.trail}
	}
	stands := true
	found, err := r.foldAfter(&next, m.id, r.store.ReadStream(ctx, m.id, eventstore.Range{From: from}), m.base.endsWith, func(by string) {
		stands = stands && r.typ.unaffected.stands(m.pending, by)
	})
	if err != nil || !found {
		return false
	}
	m.setBase(next)
	if !stands || next.version == from {
		return false
	}
	m.state, err = m.foldPending(m.state)
	return err == nil
}
