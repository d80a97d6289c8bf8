package aggregate

import (
	"context"
	"fmt"
	"reflect"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/roundtrip"
	"github.com/daybook-go/daybook/snapshot"
)

// maxAudited bounds how many streams a repository remembers an audited snapshot for.
const maxAudited = 10_000

func verifierFor[S any](codec eventstore.Codec) roundtrip.Verifier {
	var tag string
	switch codec {
	case eventstore.Msgpack:
		tag = "msgpack"
	case eventstore.JSON:
		tag = "json"
	}
	return roundtrip.NewVerifier(reflect.TypeFor[S](), tag)
}

// exactFormat reports whether the format that contentType names holds every state exactly.
func exactFormat[S any](contentType string) bool {
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON} {
		if codec.ContentType() == contentType {
			return checkState[S](codec) == nil && verifierFor[S](codec).Exact()
		}
	}
	return false
}

// contentType is stored with each snapshot. Where a state type can lose data, a parameter records that this snapshot
// did not. Releases that do not verify snapshots ignore the parameter and never write it.
func (s *snapshots[S]) contentType() string {
	if s.exact {
		return s.policy.Codec.ContentType()
	}
	return s.policy.Codec.ContentType() + "; verified=" + s.vault.verifier.Shape()
}

// verified reports whether a stored snapshot is known to be an exact copy of its state.
func (s *snapshots[S]) verified(stream eventstore.StreamID, stored snapshot.Snapshot) bool {
	if s.exact || stored.ContentType == s.contentType() {
		return true
	}
	position, ok := s.audited.Get(stream)
	return ok && position == stored.Position
}

// audit loads a stream from its events and compares an unverified snapshot with the state at its version. Later loads
// use a snapshot that matches. The result counts as having no snapshot, so that a verified one becomes due.
func (r *Repository[S, E]) audit(ctx context.Context, stream eventstore.StreamID, stored snapshot.Snapshot) (loaded[S], error) {
	s := r.snapshots
	state, err := r.replay(ctx, stream, eventstore.Range{To: stored.Version})
	if err != nil {
		return loaded[S]{}, err
	}
	back, why := s.decode(stored.Data)
	if why == nil && state.version != stored.Version {
		why = errNewerSnapshot
	}
	if why == nil {
		why = s.vault.verifier.Compare(&state.state, &back)
	}
	if state.unusable = why != nil; state.unusable {
		s.trouble.failed(ctx, cannotUse, stream, stored.Version, fmt.Errorf("it differs from a replay: %w", why))
	} else {
		s.audited.Add(eventstore.NewStreamID(stream.Category, strings.Clone(stream.ID)), stored.Position)
	}
	err = r.fold(&state, stream, r.store.ReadStream(ctx, stream, eventstore.Range{From: state.version + 1}))
	return state, err
}
