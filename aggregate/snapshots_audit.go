package aggregate

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/ctxvalue/copies"
	"github.com/daybook-go/daybook/snapshot"
)

// Audits are budgeted in replayed events.
const (
	// auditBudget is the budget of one call of [SnapshotKeeper.Audit].
	auditBudget = 50_000
	// initialCredit is the budget that loads may spend on auditing the snapshots of one other build. Every load that
	// trusts such a snapshot adds creditPerLoad, so about one in a hundred is still audited later.
	initialCredit = 10_000
	creditPerLoad = 2
	// minAuditCost is the minimum charge for an audit. It accounts for the round trips.
	minAuditCost = 200
	// maxBuilds limits the number of builds that a repository remembers.
	maxBuilds = 256
)

// discardTimeout limits how long a load waits for stale snapshots to be deleted.
const discardTimeout = 2 * time.Second

// buildParameter precedes the build in the content type of a snapshot.
const buildParameter = "; build="

// builds decides which snapshots to audit, that is, to compare with a replay. Snapshots from another build of the
// program need audits because its Evolve may differ. Each process decides independently, so every build loads correct
// states during a rolling deployment and after a rollback. It is safe for concurrent use.
type builds struct {
	own string // this build; empty if the store names none, which disables these audits on load
	// report, if set, notifies the App of stale snapshots at once, because this process may run no periodic audit.
	report func(ctx context.Context, category string)

	mu         sync.Mutex
	credit     map[string]int  // the remaining audit budget, by build
	stale      map[string]bool // the builds whose snapshots differed from a replay
	unreported bool            // a load has found a stale snapshot since the last audit
}

// newBuilds includes the name of evolve in the build, so that tests can run two releases in one executable.
func newBuilds(app ability.Optional[ability.App], evolve any) *builds {
	b := &builds{credit: map[string]int{}, stale: map[string]bool{}}
	if app.IsOn() {
		function := runtime.FuncForPC(reflect.ValueOf(evolve).Pointer()).Name()
		b.own = fmt.Sprintf("%.6x", sha256.Sum256([]byte(app.Value.Build()+function)))
		b.report = app.Value.ReportStale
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

// isStale reports whether a snapshot comes from a build that is known to produce different states.
func (b *builds) isStale(stored snapshot.Snapshot) bool {
	if stored.IsZero() || !b.isForeign(stored) {
		return false
	}
	_, build := splitContentType(stored)
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stale[build]
}

// chargeAudit reports whether the budget allows auditing a snapshot of another build. If so, it deducts the cost.
func (b *builds) chargeAudit(stored snapshot.Snapshot) bool {
	_, build := splitContentType(stored)
	b.mu.Lock()
	defer b.mu.Unlock()
	credit, known := b.credit[build]
	if !known {
		if credit = initialCredit; len(b.credit) == maxBuilds {
			clear(b.credit)
		}
	}
	cost := max(int(stored.Version), minAuditCost)
	if cost > credit {
		b.credit[build] = credit + creditPerLoad
		return false
	}
	b.credit[build] = credit - cost
	return true
}

// markStale records that a snapshot differs from a replay. It reports whether its build was not yet marked.
func (b *builds) markStale(stored snapshot.Snapshot) bool {
	_, build := splitContentType(stored)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.stale[build] {
		return false
	}
	if len(b.stale) == maxBuilds {
		clear(b.stale)
	}
	b.stale[build], b.unreported = true, true
	return true
}

func (b *builds) takeUnreported() (found bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	found, b.unreported = b.unreported, false
	return found
}

// Audit compares the newest snapshots of the given aggregates with a replay of their events. If one differs, or if a
// load has found such a snapshot since the last call, Audit calls [SnapshotKeeper.DropAll] and reports true.
//
// After the first aggregate, Audit skips any that would bring the total above 50,000 replayed events. An App calls it
// with random IDs at start and every hour. Without [WithSnapshots] it does nothing.
func (k *SnapshotKeeper) Audit(ctx context.Context, ids ...string) (stale bool, err error) {
	return k.audit(ctx, ids)
}

func (r *repository) auditSnapshots(ctx context.Context, ids []string) (stale bool, err error) {
	if r.snapshots == nil {
		return false, nil
	}
	ctx = copies.Without(ctx)
	tenant, err := r.abilities.Tenant(ctx)
	if err != nil && !errors.Is(err, eventstore.ErrNoTenant) { // without a tenant, ids are the stored ones
		return false, fmt.Errorf("aggregate: audit the snapshots of %q: %w", r.typ.category, err)
	}
	var errs []error
	for spent := 0; len(ids) > 0 && spent < auditBudget && !stale && ctx.Err() == nil; ids = ids[1:] {
		stream := r.typ.stream(ids[0]).InTenant(tenant)
		if stale, err = r.auditStream(ctx, stream, &spent); err != nil && len(errs) == 0 {
			errs = append(errs, fmt.Errorf("aggregate: audit the snapshot of %s: %w", stream, err))
		}
	}
	if stale = r.snapshots.builds.takeUnreported() || stale; stale {
		errs = append(errs, r.dropAllSnapshots(ctx))
	}
	return stale, errors.Join(append(errs, ctx.Err())...)
}

func (r *repository) auditStream(ctx context.Context, stream eventstore.StreamID, spent *int) (stale bool, err error) {
	defer recoverAs(&err, "replay")
	erasures, err := r.countErasures(ctx, stream)
	if err != nil {
		return false, err
	}
	fingerprint := r.fingerprint(erasures)
	stored, _, err := r.snapshots.store.Load(ctx, stream, fingerprint, 0)
	cost := max(int(stored.Version), minAuditCost)
	if err != nil || stored.IsZero() || *spent > 0 && *spent+cost > auditBudget {
		return false, err
	}
	*spent += cost
	state, err := r.replay(ctx, stream, eventstore.Range{To: stored.Version})
	if err != nil {
		return false, err
	}
	if stale, _ = r.compareSnapshot(ctx, stream, fingerprint, stored, &state); stale {
		r.snapshots.builds.markStale(stored)
	}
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

// discardStale drops all snapshots when a load finds the first stale one of a build, so that other processes stop using
// them. This process then ignores that build's snapshots, and the next audit removes any that remain.
func (r *repository) discardStale(ctx context.Context, stored snapshot.Snapshot) {
	if !r.snapshots.builds.isForeign(stored) || !r.snapshots.builds.markStale(stored) {
		return
	}
	r.snapshots.policy.Logger.WarnContext(ctx, "aggregate: snapshots of another build differ from a replay; discarding all snapshots",
		"category", r.typ.category)
	r.discardDerived(ctx, r.snapshots.builds)
}

// discardDerived drops the snapshots and cached states that may derive from a stale build, and reports the finding.
func (r *repository) discardDerived(ctx context.Context, b *builds) {
	if b.report != nil {
		defer b.report(ctx, r.typ.category)
	}
	ctx, cancel := context.WithTimeout(ctx, discardTimeout)
	defer cancel()
	if r.snapshots != nil {
		_ = r.dropAllSnapshots(ctx)
	} else if r.cache != nil {
		r.generations.current.Add(1)
		r.cache.clear()
	}
}

// maxAudited limits the number of streams for which a repository remembers a successful audit.
const maxAudited = 10_000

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

// needsAudit reports whether a load compares a stored snapshot with a replay, instead of using it.
func (s *snapshots) needsAudit(stream eventstore.StreamID, stored snapshot.Snapshot) bool {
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
func (r *repository) loadAndAudit(ctx context.Context, stream eventstore.StreamID, fingerprint string, stored snapshot.Snapshot) (loaded, error) {
	s := r.snapshots
	state, err := r.replay(ctx, stream, eventstore.Range{To: stored.Version})
	if err != nil {
		return loaded{}, err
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
	err = r.foldRest(ctx, &state, stream)
	return state, err
}
