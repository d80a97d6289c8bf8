package aggregate

import (
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/command/streamfold"
	"github.com/daybook-go/daybook/snapshot"
)

// foldPart describes the aggregate type of a [SnapshotKeeper] to a rehearsal.
type foldPart = inner.Part[func() streamfold.Aggregate]

func (r *repository) describeFold() streamfold.Aggregate {
	a := streamfold.Aggregate{
		Category: r.typ.category,
		Personal: r.erasures.personal,
		NewState: func() streamfold.State { return &rehearsedState{repository: r} },
	}
	if r.snapshots != nil {
		a.Fingerprint = r.snapshots.fingerprint
	}
	return a
}

// rehearsedState implements [streamfold.State]. It uses neither the store nor the cache.
type rehearsedState struct {
	repository *repository
	replayed   loaded
}

func (s *rehearsedState) Reset() { s.replayed = loaded{} }

func (s *rehearsedState) Fold(e *eventstore.RecordedEvent) (err error) {
	defer recoverAs(&err, "Evolve")
	return s.repository.foldOne(&s.replayed, e.Stream, *e, nil)
}

func (s *rehearsedState) Compare(stored snapshot.Snapshot) (field string, usable bool) {
	snapshots := s.repository.snapshots
	decoded, err := snapshots.decode(stored.Data)
	if err != nil || !snapshots.isExactCopy(stored) {
		return "", false
	}
	part, _ := s.repository.typ.state.difference(s.replayed.state, decoded, true)
	return strings.TrimPrefix(part, "field "), true
}
