package versions

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Compatible reports whether the code of either version may read the rows of the other, as far as their columns fit. The
// higher version declares that. Migrate lets it omit the declaration only if no columns fit, or if it is active already.
func Compatible(a, b Build) bool {
	if a.Version < b.Version {
		a, b = b, a
	}
	return a.Version == b.Version || a.CompatibleWith == 0 || a.CompatibleWith == b.Version
}

// NeedsCompatibility reports whether next has to declare if it is [Compatible] with the active version. A declaration about
// a version before the active one is left over from an earlier release, and does not count.
func NeedsCompatibility(next, active Build) bool {
	if next.Version <= active.Version || next.CompatibleWith < 0 || next.CompatibleWith >= active.Version {
		return false
	}
	if next.IsView() && active.IsView() {
		return next.fitsRowsOf(active) || active.fitsRowsOf(next)
	}
	return next.IsWindow() && active.IsWindow() && slices.Equal(next.Fields, active.Fields)
}

// fitsRowsOf reports whether the view other has every column and jsonb field of b.
func (b Build) fitsRowsOf(other Build) bool {
	return hasColumns(other.Fingerprint, b.Fingerprint) && containsAll(other.Fields, b.Fields)
}

// SetCompatibility applies a change of CompatibleWith.
func SetCompatibility(ctx context.Context, tx pgx.Tx, b Build, version int) error {
	if b.CompatibleWith == version {
		return nil
	}
	return update(ctx, tx, b.Ref, "compatible_with = $3", version)
}
