package viewcheck

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// buildsPoll is how often [Audits.Correct] looks for other executables while it has nothing to rebuild.
const buildsPoll = 10 * time.Second

// Correct starts the rebuild of each view in which an audit has proven a difference, unless another executable runs that
// view: its workers would share the rebuild. Call it every few seconds.
//
// It reports whether another audit is due, because such an executable has ended. That may have written rows since the last one.
func (a *Audits) Correct(ctx context.Context, pool *pgxpool.Pool, logger *slog.Logger, subjects []Subject) (auditDue bool, err error) {
	if len(subjects) == 0 || !a.acquire(ctx) {
		return false, nil
	}
	defer func() { <-a.lock }()
	wrong := func(s Subject) bool { return a.audits[s.Ref].needsRebuild() }
	if time.Since(a.polledAt) < buildsPoll && !slices.ContainsFunc(subjects, wrong) {
		return false, nil
	}
	before := a.shared
	shared, err := report.RunByOtherBuilds(ctx, pool, subjects[0].Ref.Store)
	if err != nil {
		return false, nil // the workers report an outage
	}
	a.shared, a.polledAt = shared, time.Now()
	for _, s := range subjects {
		state := a.audits[s.Ref]
		if state == nil || slices.Contains(shared, s.Ref) {
			continue
		}
		if state.needsRebuild() {
			err = errors.Join(err, state.rebuild(ctx, pool, logger, s.Ref))
		} else if slices.Contains(before, s.Ref) {
			state.replay, state.done, auditDue = nil, false, true
		}
	}
	return auditDue, err
}

// needsRebuild is false for an inline view, whose rebuild would block all appends. a may be nil.
func (a *audit) needsRebuild() bool {
	return a != nil && a.different > 0 && !a.recheck && !a.corrected && !a.build.IsInline()
}

func (a *audit) rebuild(ctx context.Context, pool *pgxpool.Pool, logger *slog.Logger, ref registry.Ref) error {
	started, later, err := versions.Correct(ctx, pool, a.build)
	a.corrected = err != nil || !later // after a failure, the next audit tries again
	if err != nil {
		return fmt.Errorf("rebuild projection %s: %w", ref, err)
	}
	if started {
		logger.Warn("projection: rebuilding a view whose rows differ from a replay", "consumer", ref.Name, "version", ref.Version)
	}
	return nil
}
