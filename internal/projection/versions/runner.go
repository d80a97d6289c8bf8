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
