package versions

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// SameWorkers reports whether the workers that were started for b can keep running. later is a more recent state of the
// same build.
func (b Build) SameWorkers(later Build) bool {
	return b.Generation == later.Generation && b.Segments == later.Segments && b.KeyRule == later.KeyRule && later.Runnable()
}

// Runnable reports whether a runner starts workers for b.
func (b Build) Runnable() bool { return b.Prepared && b.Segments > 0 && !MustMerge(b) }

// IsCurrent reports whether the stored build still matches b, so that a worker that was started for b may take its
// lease.
func IsCurrent(ctx context.Context, db pgsql.DB, b Build) (current bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2 AND generation::text = $3 AND partition_rule NOT IN ($5, $6))
   AND (SELECT count(*) FROM {schema}.segments WHERE consumer = $1 AND version = $2) = $4`, b.Store),
		b.Name, b.Version, b.Generation.String(), b.Segments, keysSpanFromStart, keysSpanLater).Scan(&current)
	return current, err
}

// OwnerSuffix returns the text that a worker appends to its name as a lease owner. It has one digit for each type in
// b.Added, which is 1 if the worker handles that type, as in "#10". The trigger fence_projection reads it.
func (b Build) OwnerSuffix(types []string) string {
	if len(b.Added) == 0 {
		return ""
	}
	suffix := "#"
	for _, t := range b.Added {
		if slices.Contains(types, t) {
			suffix += "1"
		} else {
			suffix += "0"
		}
	}
	return suffix
}

// Ceiling returns the checkpoints of the active version, which an inactive handler version must not pass. It is safe to
// pass outdated builds: if their active version has retired since, its checkpoints are not ahead of its successor's.
func Ceiling(ctx context.Context, db pgsql.DB, builds []Build) (cut registry.Cut, err error) {
	if active, ok := ActiveOf(builds); ok {
		cut, err = registry.ReadCut(ctx, db, active.Ref)
	}
	if err == nil && len(cut.Applied) == 0 {
		err = errors.New("the active version has no checkpoint")
	}
	return cut, err
}

// RaiseTargets raises the target of each deployed, inactive version that no process was running. Such a version is out
// of date, so it counts as incomplete until it has caught up with the active version. A runner calls RaiseTargets
// before its first heartbeat.
func RaiseTargets(ctx context.Context, db pgsql.DB, deployed []registry.Ref) error {
	all, err := List(ctx, db, deployed[0].Store)
	for _, b := range all {
		if err != nil || b.Role == Active || b.IsInline() || b.Live && b.Target >= 0 || !slices.Contains(deployed, b.Ref) {
			continue
		}
		if active, _ := ActiveOf(Named(all, b.Name)); active.Checkpoint > b.Target {
			err = SetTarget(ctx, db, b.Ref, active.Checkpoint)
		}
	}
	return err
}

// EndAt lowers the targets of the deployed versions, so that they can be read although Runner.CatchUp has built them
// only up to position. It reports false while one of them is still catching up or is about to become active. It does
// not change a version that another process has built further.
func EndAt(ctx context.Context, db pgsql.DB, deployed []registry.Ref, position int64) (done bool, err error) {
	all, err := List(ctx, db, deployed[0].Store)
	done = true
	for _, b := range all {
		if err != nil || b.IsInline() || !slices.Contains(deployed, b.Ref) {
			continue
		}
		if b.Segments > 1 && b.Checkpoint < position && b.State == "running" { // CatchUp has waited only for the partitions in its token
			done = false
			continue
		}
		target := min(max(b.Target, 0), b.Checkpoint)
		var due bool
		if due, err = switchIsDue(ctx, db, Named(all, b.Name), b); !due && b.Role != Active {
			target = -1
		}
		if err == nil && target != b.Target && b.Checkpoint <= position {
			err, b.Complete = SetTarget(ctx, db, b.Ref, target), true
		}
		done = done && !(due && b.Complete)
	}
	return done, err
}

// DueShadow returns the shadow of the active version. It returns nil if there is none, or if the shadow is paused, waits
// for an erasure, or gives way to another version.
func DueShadow(ctx context.Context, db pgsql.DB, builds []Build) (*Build, error) {
	shadow, found := findBuild(builds, Build.IsShadow)
	if !found || !shadow.Automatic() || shadow.State == "paused" {
		return nil, nil
	}
	active, _ := ActiveOf(builds)
	if next, found := candidate(builds, active, false); found && !next.IsShadow() {
		return nil, nil
	}
	if !shadow.Prepared {
		if waits, err := AwaitsSources(ctx, db, shadow.Store, shadow.Name); waits || err != nil {
			return nil, err
		}
	}
	return &shadow, nil
}

// EndShadow lowers the target of a shadow, so that it can replace an active version that is behind the log. It returns
// the position up to which the shadow must read for that.
func EndShadow(ctx context.Context, db pgsql.DB, active, shadow Build) (end int64, err error) {
	cut, err := Ceiling(ctx, db, []Build{active})
	if err != nil {
		return 0, err
	}
	if shadow.Target > active.Checkpoint {
		err = SetTarget(ctx, db, shadow.Ref, active.Checkpoint)
	}
	return slices.Max(cut.Applied), err
}

// switchIsDue reports whether b would become active if it had reached its target.
func switchIsDue(ctx context.Context, db pgsql.DB, builds []Build, b Build) (bool, error) {
	active, _ := ActiveOf(builds)
	if next, _ := candidate(builds, active, false); next.Ref != b.Ref || b.Problem != "" {
		return false, nil
	}
	goal, err := readCut(ctx, db, active)
	if err != nil {
		return false, err
	}
	b.Complete = true
	return reached(ctx, db, b, goal)
}
