package aggregate

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

// The application may change the maps, slices and pointers of a state that it has received. Whoever gets the state next
// therefore gets one that is folded anew.

// refoldLimit is the number of pending events that are folded again before their state is copied.
const refoldLimit = 16

// checkpoint is a copy of a member's state after some of its pending events.
type checkpoint struct {
	state  stateCopy
	events int
}

// lendState returns the state for the application.
func (m *member) lendState() (stateBox, error) {
	if m.lent {
		state, err := m.refold()
		if err != nil {
			return stateBox{}, m.work.fail(wrapStoreError(m.work.operation, fmt.Errorf("fold %s again: %w", m.id, err)))
		}
		m.state = state
	}
	copier := m.repository.copier
	m.lent = copier == nil || !copier.plain
	return m.state, nil
}

// refold returns a new state with the pending events. It reads the stream again if the state cannot be copied.
func (m *member) refold() (state stateBox, err error) {
	switch {
	case m.checkpoint.events > 0:
		state, err = m.checkpoint.state.restore()
	case m.base.version == 0:
	case m.canMerge:
		state, err = m.resumePoint.state.restore()
	default:
		var base loaded
		base, err = m.repository.loadAt(m.work.ctx, m.id, m.base.version)
		state = base.state
	}
	if err == nil {
		state, err = m.foldPending(state, m.checkpoint.events)
	}
	if copier := m.repository.copier; err == nil && copier != nil && len(m.pending)-m.checkpoint.events >= refoldLimit {
		if copied, err := copier.copy(state); err == nil {
			m.checkpoint = checkpoint{copied, len(m.pending)}
		}
	}
	return state, err
}

// committedState returns the state to store in a snapshot. It folds the pending events into a fresh copy where
// possible. Otherwise it returns the member's own box, which the caller must not fold into.
func (m *member) committedState() (state stateBox, err error) {
	r := m.repository
	switch {
	case r.copier != nil && r.copier.plain, !m.canMerge && m.base.version > 0:
		return m.state, nil
	case m.base.version > 0:
		if state, err = m.resumePoint.state.restore(); err != nil {
			return state, err
		}
	}
	return m.foldPending(state, 0)
}

// foldPending folds the stored form of the pending events into state, which already has the first of them.
func (m *member) foldPending(state stateBox, folded int) (_ stateBox, err error) {
	for i := folded; i < len(m.pending); i++ {
		recorded := eventstore.RecordedEvent{EventData: m.pending[i], Stream: m.id, Version: m.base.version + eventstore.Version(i) + 1}
		if state, err = m.repository.typ.evolveStored(state, recorded); err != nil {
			return state, err
		}
	}
	return state, nil
}
