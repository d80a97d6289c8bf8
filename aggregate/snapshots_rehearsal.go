package aggregate

import (
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
	"github.com/daybook-go/daybook/internal/streamfold"
	"github.com/daybook-go/daybook/snapshot"
)

// foldHandle gives the embedded field of [SnapshotKeeper] an unexported name.
type foldHandle = streamfold.Handle

func (r *Repository[S, E]) describeFold() streamfold.Aggregate {
	a := streamfold.Aggregate{
		Category: r.typ.category,
		Personal: r.erasures.personal,
		NewState: func() streamfold.State { return &rehearsedState[S, E]{repository: r} },
	}
	if r.snapshots != nil {
		a.Fingerprint = r.snapshots.fingerprint
	}
	return a
}

// rehearsedState implements [streamfold.State]. It uses neither the store nor the cache.
type rehearsedState[S, E any] struct {
	repository *Repository[S, E]
	replayed   loaded[S]
}

func (s *rehearsedState[S, E]) Reset() { s.replayed = loaded[S]{} }

func (s *rehearsedState[S, E]) Fold(e *eventstore.RecordedEvent) (err error) {
	defer recoverAs(&err, "Evolve")
	return s.repository.foldOne(&s.replayed, e.Stream, *e, nil)
}

func (s *rehearsedState[S, E]) Compare(stored snapshot.Snapshot) (field string, usable bool) {
	snapshots := s.repository.snapshots
	decoded, err := snapshots.decode(stored.Data)
	if err != nil || !snapshots.isExactCopy(stored) {
		return "", false
	}
	part, _ := roundtrip.Difference(&s.replayed.state, &decoded, true)
	return strings.TrimPrefix(part, "field "), true
}
