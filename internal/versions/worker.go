package versions

import (
	"context"
	"errors"
	"slices"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// SameWorkers reports whether the workers that were created for b can also run later, a newer state of the same build.
func (b Build) SameWorkers(later Build) bool {
	return b.Generation == later.Generation && b.Segments == later.Segments && b.KeyRule == later.KeyRule && later.Runnable()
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

// OwnerSuffix returns the suffix of a worker's lease owner. The trigger fence_projection reads from it which of b's
// added types the worker handles.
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

// Ceiling returns the checkpoints of the active version, which an inactive handler version must not pass. builds may be
// out of date, because a version that has retired since is never ahead of its successor.
func Ceiling(ctx context.Context, db pgsql.DB, builds []Build) (cut registry.Cut, err error) {
	if active, ok := ActiveOf(builds); ok {
		cut, err = registry.ReadCut(ctx, db, active.Ref)
	}
	if err == nil && len(cut.Applied) == 0 {
		err = errors.New("the active version has no checkpoint")
	}
	return cut, err
}
