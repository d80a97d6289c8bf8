package versions

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// MirrorKind stands for the kind of a consumer in the entries of [CarriedSQL] that name a mirror.
const MirrorKind = "mirror"

// MirrorTable describes the table of a view for its mirrors.
func (b Build) MirrorTable() mirror.Table {
	return mirror.Table{Quoted: pgsql.Quote(b.Home, b.Storage()), PerTenant: strings.HasPrefix(b.Fingerprint, control.PerTenantView)}
}

// keyType returns the part of a view's fingerprint that describes its key.
func (b Build) keyType() string {
	var keys []string
	for column := range strings.SplitSeq(strings.TrimSuffix(b.Fingerprint, " in schema "+b.Home), ", ") {
		if key, isKey := strings.CutSuffix(column, " key"); isKey {
			keys = append(keys, key)
		}
	}
	return strings.Join(keys, ", ")
}

// CheckMirror returns an error unless the named mirror can follow a switch from active to next. Its target would otherwise
// keep rows that nothing can name any more.
func CheckMirror(name string, active, next Build) error {
	remedy := "give the new projection another Name, with its own mirror and target, or first run `" + safetext.Command("daybook retire %s --reason WHY", name) + "`"
	switch {
	case !active.IsView():
		return fmt.Errorf("mirror %q: the active version of %q is no View: add the mirror after the switch", name, active.Name)
	case !next.IsView():
		return fmt.Errorf("mirror %q: version %d of %q is no View: %s", name, next.Version, next.Name, remedy)
	case active.keyType() != next.keyType():
		return fmt.Errorf("mirror %q: the key of %q changes from (%s) to (%s) in version %d: %s", name, next.Name, active.keyType(), next.keyType(), next.Version, remedy)
	}
	return nil
}

// mirrorsFollowing returns the mirrors of a projection, or [ErrRefused] if they cannot follow a switch from active to next.
func mirrorsFollowing(ctx context.Context, db pgsql.DB, active, next Build) ([]mirror.Ref, error) {
	mirrors, err := mirror.Of(ctx, db, next.Store, next.Name)
	if len(mirrors) == 0 || err != nil {
		return nil, err
	}
	if err := CheckMirror(mirrors[0].Name, active, next); err != nil {
		return nil, refuse("%v", err)
	}
	return mirrors, nil
}

// switchMirrors comes before the DDL statements of a switch, so that readers do not wait while it compares the tables.
func switchMirrors(ctx context.Context, tx pgx.Tx, active, next Build) error {
	mirrors, err := mirrorsFollowing(ctx, tx, active, next)
	for i := 0; i < len(mirrors) && err == nil; i++ {
		err = mirrors[i].Switch(ctx, tx, active.MirrorTable(), next.MirrorTable())
	}
	return err
}

// refuseMirrored keeps the active version of a mirrored view from being dropped. No erasure could reach the target afterwards.
func (b Build) refuseMirrored(ctx context.Context, tx pgx.Tx) error {
	if b.Role != Active {
		return nil
	}
	mirrors, err := mirror.Of(ctx, tx, b.Store, b.Name)
	if len(mirrors) == 0 || err != nil {
		return err
	}
	return refuse("it has the mirror %q: first run `%s`", mirrors[0].Name, safetext.Command("daybook retire %s --reason WHY", mirrors[0].Name))
}
