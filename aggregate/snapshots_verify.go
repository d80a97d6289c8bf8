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

// maxAudited limits the number of streams for which a repository remembers a successful audit.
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

// exactFormat reports whether the codec with this content type encodes every value of S without loss.
func exactFormat[S any](contentType string) bool {
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON} {
		if codec.ContentType() == contentType {
			return checkState[S](codec) == nil && verifierFor[S](codec).Exact()
		}
	}
	return false
}

// contentType returns the content type to store with a snapshot. If encoding S can lose data, a parameter records that
// this snapshot was verified. Releases that do not verify snapshots ignore the parameter and never write it.
func (s *snapshots[S]) contentType() string {
	if s.exact {
		return s.policy.Codec.ContentType()
	}
	return s.policy.Codec.ContentType() + "; verified=" + s.copier.verifier.Shape()
}

// isExactCopy reports whether a stored snapshot is known to be an exact copy of its state.
func (s *snapshots[S]) isExactCopy(stored snapshot.Snapshot) bool {
	format, _ := splitContentType(stored)
	return s.exact || format == s.contentType()
}

// needsAudit reports whether a load compares a stored snapshot with a replay, instead of using it.
func (s *snapshots[S]) needsAudit(stream eventstore.StreamID, stored snapshot.Snapshot) bool {
	exact := s.isExactCopy(stored)
	if exact && !s.builds.isForeign(stored) {
		return false
	}
	if position, ok := s.audited.Get(stream); ok && position == stored.Position {
		return false
	}
	return !exact || s.builds.chargeAudit(stored)
}

// loadAndAudit loads a stream from its events, and compares a snapshot with the state at its version. If they match,
// later loads use the snapshot. The result counts as having no snapshot, so that a verified one becomes due.
func (r *Repository[S, E]) loadAndAudit(ctx context.Context, stream eventstore.StreamID, fingerprint string, stored snapshot.Snapshot) (loaded[S], error) {
	s := r.snapshots
	state, err := r.replay(ctx, stream, eventstore.Range{To: stored.Version})
	if err != nil {
		return loaded[S]{}, err
	}
	stale, difference := r.compareSnapshot(ctx, stream, fingerprint, stored, &state)
	if stale {
		r.discardStale(ctx, stored)
	}
	if state.unusable = difference != nil; state.unusable {
		s.failures.recordFailure(ctx, cannotUse, stream, stored.Version, fmt.Errorf("compare with a replay: %w", difference))
	} else {
		s.audited.Add(eventstore.NewStreamID(stream.Category, strings.Clone(stream.ID)), stored.Position)
	}
	err = r.fold(&state, stream, r.store.ReadStream(ctx, stream, eventstore.Range{From: state.version + 1}))
	return state, err
}
