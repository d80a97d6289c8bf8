package versions

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

const (
	// maxLag is how far a build may trail the active version when a switch begins.
	maxLag = 3 * time.Second
	// maxPollGap is the longest pause between two calls of Step. After a longer pause, the Switcher starts again to
	// measure how long the active version has been absent.
	maxPollGap = 5 * time.Second
)

// Switcher decides when a build of one projection becomes active, and switches to it. Any number of processes may run
// one. It is not safe for concurrent use.
type Switcher struct {
	// Lease is how long the active version must be absent before a lower, deployed version replaces it. If it is 0, a
	// lower version never takes over automatically.
	Lease time.Duration
	// Drain folds one batch of an inline view's queued events. If it is nil, the Switcher cannot finish the rebuild of
	// an inline view.
	Drain func(context.Context, pgx.Tx, Build) (more bool, err error)
	// Latency extends the time limits of a switch. It may be nil.
	Latency *pgsql.Latency
	// Logger reports a rebuild that has changed rows. Nil means [slog.Default].
	Logger *slog.Logger

	steppedAt, absentSince time.Time
	watched                watch
}

// watch holds the progress and retry state of the build that a Switcher expects to activate next.
type watch struct {
	generation uuid.UUID

	goal   registry.Cut // a recent checkpoint of the active version
	goalAt time.Time

	checkpoint   int64
	checkpointAt time.Time
	batchTime    time.Duration // between the last two checkpoints

	delay   backoff.Exponential
	retryAt time.Time

	name      string
	holders   map[lockHolder]time.Time // when each was first seen
	holdersAt time.Time
}

// Step takes the current builds of the projection and switches if a build is ready. It sends no statement unless a
// build is pending or has blocked keys. If soon is true, the caller should call Step again after a short delay. A
// permanent failure is returned, and also stored as the build's Problem.
func (s *Switcher) Step(ctx context.Context, pool *pgxpool.Pool, builds []Build) (soon bool, err error) {
	active, ok := ActiveOf(builds)
	if !ok {
		return false, nil
	}
	abandoned := s.abandoned(active, time.Now())
	if abandoned && slices.ContainsFunc(builds, Build.redeployed) {
		return true, Transact(ctx, pool, active.Store, active.Name, func(tx pgx.Tx, builds []Build) error {
			if b, ok := findBuild(builds, Build.redeployed); ok {
				return resume(ctx, tx, b)
			}
			return nil
		})
	}
	if err := resumeDeferred(ctx, pool, active, builds); err != nil {
		return false, err
	}
	next, wanted := candidate(builds, active, abandoned)
	if !wanted {
		s.watched.holders = nil
		if next, ok = Pending(builds); !ok && active.Complete {
			return false, nil
		} else if !ok {
			next = active // the first version needs no switch, but its rate is measured
		}
	}
	w := &s.watched
	if w.generation != next.Generation {
		*w = watch{generation: next.Generation, checkpoint: next.Checkpoint, checkpointAt: time.Now()}
	}
	if err := w.storeRate(ctx, pool, next); err != nil || next.Role == Active {
		return false, err
	}
	if awaitsActive(next, active, wanted) {
		progress.Refresh(ctx, pool, active.Store, active.Name)
	}
	if ok, err := unblock(ctx, pool, active, next); !ok || !wanted || time.Now().Before(w.retryAt) {
		return false, err
	}
	began := time.Now()
	if soon, err = s.switchIfCaughtUp(ctx, pool, active, next); err == nil {
		return soon, nil
	}
	// Each attempt pauses the active version. Wait at least twice as long as the attempt took, so that the version runs
	// for two thirds of the time.
	w.retryAt = time.Now().Add(w.delay.Next() + 2*time.Since(began))
	if pgsql.IsContention(err) {
		w.observeHolders(ctx, pool, active, next)
	}
	if errors.Is(err, errNotReady) || pgsql.IsContention(err) {
		return true, nil
	}
	if _, refused := errors.AsType[*pgconn.PgError](err); (refused || errors.Is(err, ErrRefused)) && !pgsql.IsTransient(err) && ctx.Err() == nil {
		err = errors.Join(err, SetProblem(ctx, pool, next, registry.SwitchFailed.With(err.Error())))
	}
	return false, err
}

// awaitsActive reports whether next has come so far that the checkpoint of the active version decides what follows. A
// switch compares the two, and a handler version cannot reach its target before the active one has.
func awaitsActive(next, active Build, wanted bool) bool {
	return len(active.Owners) > 0 && next.Blocked() == "" && (wanted || !next.Complete) &&
		next.Checkpoint >= min(next.Target, active.Checkpoint)
}

// RetrySwitches clears the switch failures that [Switcher.Step] has stored for the deployed versions and their shadows,
// because a deployment may have fixed their cause. If it has not, the next attempt stores the failure again.
// RetrySwitches does nothing on a connection without write access.
func RetrySwitches(ctx context.Context, db pgsql.DB, builds []Build, deployed ...registry.Ref) error {
	for _, b := range builds {
		note := registry.NoteOf(b.Problem)
		retried := note == registry.SwitchFailed || note == registry.EventFailed && b.Parked == 0
		if !retried || !slices.ContainsFunc(deployed, func(r registry.Ref) bool {
			return r.Name == b.Name && (r.Version == b.Version || r.Version == b.Number())
		}) {
			continue
		}
		if err := SetProblem(ctx, db, b, ""); err != nil && !pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction) {
			return err
		}
	}
	return nil
}

// abandoned reports whether no process has run the active version for a whole Lease. It counts only time during which
// this process could reach the database, because a database outage makes all heartbeats expire.
func (s *Switcher) abandoned(active Build, now time.Time) bool {
	if active.Live || active.State == "paused" || now.Sub(s.steppedAt) > s.Latency.Extend(maxPollGap) {
		s.absentSince = now
	}
	s.steppedAt = now
	return s.Lease > 0 && now.Sub(s.absentSince) >= s.Lease
}

// candidate returns the build that becomes active once it has caught up.
func candidate(builds []Build, active Build, abandoned bool) (Build, bool) {
	usable := slices.DeleteFunc(slices.Clone(builds), func(b Build) bool {
		return b.Role == Active || b.Overwritten || !b.Prepared || b.State != "running"
	})
	if b, ok := findBuild(usable, func(b Build) bool { return b.Intent == Requested }); ok {
		return b, true
	}
	slices.Reverse(usable) // highest version first, shadow last
	return findBuild(usable, func(b Build) bool {
		return b.Intent == Auto && (b.IsShadow() || b.Live && (b.Version > active.Version || abandoned))
	})
}

func (w *watch) storeRate(ctx context.Context, db pgsql.DB, b Build) error {
	if rate, known := w.measure(b.Checkpoint, time.Now()); known && rate != b.Rate {
		return update(ctx, db, b.Ref, "rate = $3", rate)
	}
	return nil
}

// measure returns the rate since the checkpoint has last moved, so that a slow batch counts with all its time. It
// reports 0 once the next batch is long overdue.
func (w *watch) measure(checkpoint int64, now time.Time) (rate float64, known bool) {
	elapsed := now.Sub(w.checkpointAt)
	if checkpoint == w.checkpoint {
		return 0, elapsed >= max(10*time.Second, 2*w.batchTime)
	}
	if elapsed < time.Second {
		return 0, false
	}
	rate = float64(max(checkpoint-w.checkpoint, 0)) / elapsed.Seconds()
	w.checkpoint, w.checkpointAt, w.batchTime = checkpoint, now, elapsed
	return rate, true
}

// switchIfCaughtUp switches if next has reached a recent checkpoint of the active version. It does not require the
// current checkpoint, which under load moves on before next can reach it.
func (s *Switcher) switchIfCaughtUp(ctx context.Context, pool *pgxpool.Pool, active, next Build) (soon bool, err error) {
	w := &s.watched
	fresh := w.goalAt.IsZero()
	if fresh {
		if w.goal, err = readCut(ctx, pool, active); err != nil {
			return false, err
		}
		w.goalAt = time.Now()
	}
	if ok, err := ready(ctx, pool, next, w.goal); !ok {
		return time.Since(w.goalAt) < maxLag, err
	}
	// Building indexes can take long, so do it before the active version is paused.
	if !next.IsShadow() || !next.IsView() {
		err := transactIfUnchanged(ctx, pool, active, next, func(tx pgx.Tx, _ []Build) error { return next.ddl(ctx, tx, active.Version, "indexes") })
		if err != nil {
			return false, err
		}
	}
	recent := fresh || time.Since(w.goalAt) < s.Latency.Extend(maxLag)
	w.goalAt = time.Time{}
	if !recent {
		return true, nil
	}
	return true, s.handOver(ctx, pool, active, next, w.goal)
}

func readCut(ctx context.Context, db pgsql.DB, b Build) (registry.Cut, error) {
	if b.IsInline() {
		return inlineCut(ctx, db, b)
	}
	return registry.ReadCut(ctx, db, b.Ref)
}

// reached reports whether b has applied all events up to goal. A view must also have reached its own target. A handler
// projection is exempt from that, because it cannot overtake the active version and its target may lie beyond.
func reached(ctx context.Context, db pgsql.DB, b Build, goal registry.Cut) (bool, error) {
	if b.IsView() && !b.Complete || b.IsInline() && !inlineReady(b) {
		return false, nil
	}
	cut, err := readCut(ctx, db, b)
	return err == nil && cut.Covers(goal) && cut.CoversBacklogs(goal), err
}

// ready reports whether b has reached goal, and readers may see it at its checkpoint.
func ready(ctx context.Context, db pgsql.DB, b Build, goal registry.Cut) (bool, error) {
	if ok, err := reached(ctx, db, b, goal); !ok || !b.IsView() || b.Segments != 1 {
		return ok, err
	}
	cut, err := registry.ReadCut(ctx, db, b.Ref)
	if err != nil || len(cut.Applied) == 0 {
		return false, err
	}
	return betweenAppends(ctx, db, b, slices.Min(cut.Applied))
}

// betweenAppends reports whether a checkpoint of b splits no append that its workers could keep whole. They pay for that
// only once they know that b is complete.
func betweenAppends(ctx context.Context, db pgsql.DB, b Build, checkpoint int64) (bool, error) {
	log := eventlog.Reader{DB: db, Schema: b.Store, Mode: pgx.QueryExecModeExec}
	if _, later, err := log.Step(ctx, checkpoint, checkpoint+eventlog.MaxExtent, 1); err != nil || later == 0 {
		return err == nil, err
	}
	outline, err := log.Outline(ctx, checkpoint-eventlog.MaxExtent, checkpoint+eventlog.MaxExtent, b.Types)
	e, splits := outline.SplitAt(checkpoint)
	return err == nil && (!splits || e.TooLarge()), err
}
