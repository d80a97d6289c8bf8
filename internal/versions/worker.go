package versions

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// SameWorkers reports whether workers that were made for b can run now, which is a later state of the same build.
func (b Build) SameWorkers(now Build) bool {
	return b.Generation == now.Generation && b.Segments == now.Segments && b.KeyRule == now.KeyRule && now.Runnable()
}

// Runnable reports whether a runner starts workers for b.
func (b Build) Runnable() bool { return b.Prepared && b.Segments > 0 && !MustMerge(b) }

// IsCurrent reports whether a worker made for b may take its lease.
func IsCurrent(ctx context.Context, db pgsql.DB, b Build) (current bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.projection_versions WHERE consumer = $1 AND version = $2 AND generation::text = $3 AND key_rule NOT IN ($5, $6))
   AND (SELECT count(*) FROM {schema}.segments WHERE consumer = $1 AND version = $2) = $4`, b.Store),
		b.Name, b.Version, b.Generation.String(), b.Segments, noRule, ruleBroken).Scan(&current)
	return current, err
}

// OwnerSuffix tells the trigger fence_projection which of b's added types are among those that a worker handles.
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

// Ceiling returns how far an inactive handler version may replay: the cut of the active one. builds may be out of date,
// because a version that has retired since is never ahead of its successor.
func Ceiling(ctx context.Context, db pgsql.DB, builds []Build) (cut registry.Cut, err error) {
	if active, ok := ActiveOf(builds); ok {
		cut, err = registry.ReadCut(ctx, db, active.Ref)
	}
	if err == nil && len(cut.Applied) == 0 {
		err = errors.New("the active version has no checkpoint")
	}
	return cut, err
}
