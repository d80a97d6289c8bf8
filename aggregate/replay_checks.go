package aggregate

import (
	"cmp"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/replaycheck"
	"github.com/daybook-go/daybook/internal/command/tagging"
)

// checker returns nil, except under a test kit and on a development database. An App learns the kind of its database
// when it connects, which can happen during the unit of work.
func (w *Work) checker() *replaycheck.Checker {
	return cmp.Or(w.abilities.ReplayChecker(), replaycheck.Of(w.observer))
}

// ReplayFold describes the type's Evolve for a comparison with replays.
func (t *definition) ReplayFold() replaycheck.Fold {
	return replaycheck.Fold{
		Subject:  replaycheck.Subject{Kind: "aggregate", Name: t.category},
		Catalog:  t.catalog,
		Function: t.userEvolve,
		Start: func() replaycheck.Run {
			state := t.state.clone(stateBox{})
			return replaycheck.Evolving(t.catalog, func() any { return state.pointer }, func(event any) { t.evolve(state, event) })
		},
	}
}

// noteFold tells the checker, if any, that the application uses the member's type.
func (m *member) noteFold() {
	if checker := m.work.checker(); checker != nil {
		checker.NoteAggregate(m.repository.typ.ReplayFold())
	}
}

func (b *boundary) ReplayFold(key tagging.Key) replaycheck.Fold {
	start := func() replaycheck.Run {
		state := b.state.clone(stateBox{})
		return replaycheck.Run{
			State:  func() any { return state.pointer },
			Evolve: func(event any, e eventstore.RecordedEvent) { b.evolve(state, event, e.RecordedAt) },
			Apply: func(e eventstore.RecordedEvent) error {
				_, err := b.fold(state, key, e)
				return err
			},
		}
	}
	return replaycheck.Fold{Subject: replaycheck.Subject{Kind: "boundary", Name: b.tag}, Catalog: b.catalog, Start: start, Function: b.userEvolve}
}
