package aggregate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/snapshot"
)

// buildParameter precedes the build in the content type of a snapshot.
const buildParameter = "; build="

// maxAudited limits the number of streams for which a repository remembers a successful audit.
const maxAudited = 10_000

// builds decides which snapshots to audit, that is, to compare with a replay. Those of another build of the program need
// an audit because its Evolve may differ. Each process decides independently, so every build loads correct states during
// a rolling deployment and after a rollback. It is safe for concurrent use.
type builds struct {
	own     string // this build; empty if every build is trusted
	audited auditedSnapshots
}

// auditedSnapshots has the latest snapshot of each stream that has matched a replay. It is an interface for the same
// reason as the lru of a [cache].
type auditedSnapshots interface {
	Get(eventstore.StreamID) (auditedSnapshot, bool)
	Add(eventstore.StreamID, auditedSnapshot) (evicted bool)
}

// auditedSnapshot identifies a snapshot within its stream. Two builds may take different ones at one position.
type auditedSnapshot struct {
	position    eventstore.Position
	contentType string
}

// newBuilds trusts every build if the program declares its changes with a revision, or if the store names no build. It
// includes the name of evolve in the build, so that tests can run two releases in one executable.
func newBuilds(app *ability.App, evolve any, revision int) *builds {
	b := new(builds)
	b.audited, _ = lru.New[eventstore.StreamID, auditedSnapshot](maxAudited) // the size is valid
	if app != nil && revision == 0 {
		function := runtime.FuncForPC(reflect.ValueOf(evolve).Pointer()).Name()
		b.own = fmt.Sprintf("%.6x", sha256.Sum256([]byte(app.Build()+function)))
	}
	return b
}

// splitContentType returns the format of a snapshot, and the build that took it, if any.
func splitContentType(stored snapshot.Snapshot) (format, build string) {
	format, build, _ = strings.Cut(stored.ContentType, buildParameter)
	return format, build
}

func (b *builds) parameter() string {
	if b.own == "" {
		return ""
	}
	return buildParameter + b.own
}

func (b *builds) isForeign(stored snapshot.Snapshot) bool {
	_, build := splitContentType(stored)
	return b.own != "" && build != b.own
}

// hasMatched reports whether an audit in this process has found stored equal to a replay.
func (b *builds) hasMatched(stream eventstore.StreamID, stored snapshot.Snapshot) bool {
	latest, found := b.audited.Get(stream)
	return found && latest == auditedSnapshot{stored.Position, stored.ContentType}
}

func (b *builds) noteMatch(stream eventstore.StreamID, stored snapshot.Snapshot) {
	b.audited.Add(eventstore.NewStreamID(stream.Category, strings.Clone(stream.ID)), auditedSnapshot{stored.Position, strings.Clone(stored.ContentType)})
}

// Audit compares the newest snapshots of the given aggregates with a replay of their events. If one differs, it calls
// [SnapshotKeeper.DropAll] and reports true. Without [WithSnapshots] it does nothing.
func (k *SnapshotKeeper) Audit(ctx context.Context, ids ...string) (stale bool, err error) {
	r := k.r
	if r.snapshots == nil {
		return false, nil
	}
	ctx = copies.Without(ctx)
	tenant, err := r.abilities.Tenant(ctx)
	if err != nil && !errors.Is(err, eventstore.ErrNoTenant) { // without a tenant, ids are the stored ones
		return false, fmt.Errorf("aggregate: audit the snapshots of %q: %w", r.typ.category, err)
	}
	var errs []error
	for ; len(ids) > 0 && !stale && ctx.Err() == nil; ids = ids[1:] {
		stream := r.typ.stream(ids[0]).InTenant(tenant)
		if stale, err = r.auditStream(ctx, stream); err != nil && len(errs) == 0 {
			errs = append(errs, fmt.Errorf("aggregate: audit the snapshot of %s: %w", stream, err))
		}
	}
	if stale {
		errs = append(errs, k.DropAll(ctx))
	}
	return stale, errors.Join(append(errs, ctx.Err())...)
}

func (r *repository) auditStream(ctx context.Context, stream eventstore.StreamID) (stale bool, err error) {
	defer recoverAs(&err, "replay")
	erasures, err := r.countErasures(ctx, stream)
	if err != nil {
		return false, err
	}
	fingerprint := r.fingerprint(erasures)
	stored, _, err := r.snapshots.store.Load(ctx, stream, fingerprint, 0)
	if err != nil || stored.Version == 0 {
		return false, err
	}
	state, err := r.replay(ctx, stream, eventstore.Range{To: stored.Version})
	if err != nil {
		return false, err
	}
	stale, _ = r.compareSnapshot(ctx, stream, fingerprint, stored, &state)
	return stale, nil
}

// compareSnapshot returns how a snapshot differs from a replay up to its version. stale is true if only a code change
// can explain the difference, as opposed to corruption, a lossy encoding, a restore or an erasure.
func (r *repository) compareSnapshot(
	ctx context.Context, stream eventstore.StreamID, fingerprint string, stored snapshot.Snapshot, replayed *loaded,
) (stale bool, difference error) {
	s := r.snapshots
	decoded, err := s.decode(stored.Data)
	switch {
	case err != nil:
		return false, err
	case replayed.version != stored.Version:
		return false, errNewerSnapshot
	}
	difference = s.copier.verifier.Compare(r.typ.state.pointerTo(&replayed.state), decoded.pointer)
	if difference == nil || !s.isExactCopy(stored) {
		return false, difference
	}
	for last, err := range r.store.ReadStream(ctx, stream, eventstore.Range{From: stored.Version, To: stored.Version}) {
		stale = err == nil && last.Position == stored.Position
	}
	erasures, err := r.countErasures(ctx, stream)
	if !stale || err != nil || r.fingerprint(erasures) != fingerprint {
		return false, difference
	}
	return true, errors.New("the snapshot was taken with a different Evolve or upcaster")
}

func verifierFor(state stateType, codec eventstore.Codec) roundtrip.Verifier {
	var tag string
	switch codec {
	case eventstore.Msgpack:
		tag = "msgpack"
	case eventstore.JSON:
		tag = "json"
	}
	return roundtrip.NewVerifier(state.goType, tag)
}

// exactFormat reports whether the codec with this content type encodes every state of the type without loss.
func exactFormat(state stateType, contentType string) bool {
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON} {
		if codec.ContentType() == contentType {
			return checkState(state, codec) == nil && verifierFor(state, codec).Exact()
		}
	}
	return false
}

// contentType returns the content type to store with a snapshot. If the encoding can lose data, a parameter records that
// this snapshot was verified. Releases that do not verify snapshots ignore the parameter and never write it.
func (s *snapshots) contentType() string {
	if s.exact {
		return s.policy.Codec.ContentType()
	}
	return s.policy.Codec.ContentType() + "; verified=" + s.copier.verifier.Shape()
}

// isExactCopy reports whether a stored snapshot is known to be an exact copy of its state.
func (s *snapshots) isExactCopy(stored snapshot.Snapshot) bool {
	format, _ := splitContentType(stored)
	return s.exact || format == s.contentType()
}

// isProven reports whether a load may use a stored snapshot without comparing it with a replay.
func (s *snapshots) isProven(stream eventstore.StreamID, stored snapshot.Snapshot) bool {
	return s.isExactCopy(stored) && !s.builds.isForeign(stored) || s.builds.hasMatched(stream, stored)
}

// loadAndAudit loads a stream from its events, and compares a snapshot with the state at its version. If they match,
// later loads use the snapshot. The result counts as having no snapshot, so that a verified one becomes due.
func (r *repository) loadAndAudit(ctx context.Context, stream eventstore.StreamID, fingerprint string, stored snapshot.Snapshot) (loaded, error) {
	s := r.snapshots
	state, err := r.replay(ctx, stream, eventstore.Range{To: stored.Version})
	if err != nil {
		return loaded{}, err
	}
	_, difference := r.compareSnapshot(ctx, stream, fingerprint, stored, &state)
	if state.unusable = difference != nil; state.unusable {
		s.failures.recordFailure(ctx, cannotUse, stream, stored.Version, fmt.Errorf("compare with a replay: %w", difference))
	} else {
		s.builds.noteMatch(stream, stored)
	}
	err = r.foldRest(ctx, &state, stream)
	return state, err
}
