package versions

import (
	"context"
	"slices"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// RaiseTargets raises the target of each deployed, inactive version that no process was running. Such a version is out
// of date, so it counts as incomplete until it has caught up with the active version. A runner calls RaiseTargets
// before its first heartbeat.
func RaiseTargets(ctx context.Context, db pgsql.DB, deployed []registry.Ref) error {
	all, err := List(ctx, db, deployed[0].Store)
	for _, b := range all {
		if err != nil || b.Role == Active || b.IsInline() || b.Live && b.Target >= 0 || !slices.Contains(deployed, b.Ref) {
			continue
		}
		if active, _ := ActiveOf(Named(all, b.Name)); active.Floor > b.Target {
			err = SetTarget(ctx, db, b.Ref, active.Floor)
		}
	}
	return err
}

// EndAt makes the deployed versions readable after they were built up to a chosen position. It reports false while one
// of them is still catching up or is about to become active. It does not change a version that another process has
// built further.
func EndAt(ctx context.Context, db pgsql.DB, deployed []registry.Ref, position int64) (done bool, err error) {
	all, err := List(ctx, db, deployed[0].Store)
	done = true
	for _, b := range all {
		if err != nil || !slices.Contains(deployed, b.Ref) {
			continue
		}
		if b.Segments > 1 && b.Floor < position && b.State == "running" { // a token names only some partitions
			done = false
			continue
		}
		target := min(max(b.Target, 0), b.Floor)
		var due bool
		if due, err = switchIsDue(ctx, db, Named(all, b.Name), b); !due && b.Role != Active {
			target = -1
		}
		if err == nil && target != b.Target && b.Floor <= position {
			err, b.Complete = SetTarget(ctx, db, b.Ref, target), true
		}
		done = done && !(due && b.Complete)
	}
	return done, err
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
