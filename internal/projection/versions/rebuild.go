package versions

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// Pending returns the build of a projection that is next in line to become active. It prefers a build that an operator
// has requested, then a shadow, and then the highest new version that was not cancelled.
func Pending(builds []Build) (Build, bool) {
	if b, ok := findBuild(builds, func(b Build) bool { return b.Role != Active && b.Intent == Requested }); ok {
		return b, true
	}
	if b, ok := findBuild(builds, Build.IsShadow); ok {
		return b, true
	}
	for _, b := range slices.Backward(builds) {
		if b.Role == Active {
			break
		}
		if b.Role == Building && b.Intent != Rejected && !b.Overwritten {
			return b, true
		}
	}
	return Build{}, false
}

// Rebuild resumes the pending build of a projection and retries its failed events. If there is none, it starts a shadow
// of the active version.
func Rebuild(ctx context.Context, pool pgsql.Beginner, store, name string) error {
	return Transact(ctx, pool, store, name, func(tx pgx.Tx, builds []Build) error {
		active, ok := ActiveOf(builds)
		if !ok {
			return refuse("projection %q is not installed: see `daybook projection list`", name)
		}
		b, ok := Pending(builds)
		switch {
		case !ok:
			return addShadow(ctx, tx, active)
		case b.State == "running" && b.Problem == "" && b.Parked == 0:
			return nil
		}
		if err := resume(ctx, tx, b); err != nil {
			return err
		}
		return b.retryNow(ctx, tx, nil)
	})
}

// addShadow registers a rebuild of the active version. The shadow of a handler projection has no tables until its Setup
// has run; see [Prepare].
func addShadow(ctx context.Context, tx pgx.Tx, active Build) error {
	switch {
	case !active.IsView() && active.IsInline():
		return refuse("an inline handler projection cannot replay the log: raise Version, and run it without Inline")
	case !active.hasStorage():
		return refuse("replaying would apply events twice to the same tables: declare Tables and raise Version")
	}
	shadow := active
	shadow.Version, shadow.Role, shadow.Intent, shadow.Prepared = active.Shadow().Version, Building, Auto, active.IsView() || active.IsWindow()
	if err := insert(ctx, tx, shadow); err != nil || !shadow.Prepared {
		return err
	}
	err := shadow.ddl(ctx, tx, active.Version, "shadow", "grants")
	if pgsql.IsMissing(err) {
		return refuse("a table of version %d is missing: %v. %s", active.Version, err, report.RestoreTable)
	}
	return err
}

// HasShadowSchema reports whether the PostgreSQL schema of a handler projection's shadow exists. If the schema is
// missing, it returns an error unless the current role owns the active version's schema. Both schemas need the same
// owner, because the switch renames them with that owner's rights.
func HasShadowSchema(ctx context.Context, tx pgx.Tx, shadow Build) (exists bool, err error) {
	active := shadow
	active.Version = shadow.Number()
	var owner string
	var isOwner bool
	err = tx.QueryRow(ctx, `
SELECT r, r = current_user, EXISTS (SELECT FROM pg_namespace s WHERE s.nspname = $2 AND s.nspowner = n.nspowner)
  FROM pg_namespace n, pg_get_userbyid(n.nspowner) r WHERE n.oid = $1::text::regnamespace`, active.Storage(), shadow.Storage()).Scan(&owner, &isOwner, &exists)
	if err == nil && !exists && !isOwner {
		err = fmt.Errorf("call App.Migrate with the role %q", owner)
	}
	return exists, err
}

// Prepare records that Setup has created the tables of a handler projection's shadow.
func Prepare(ctx context.Context, tx pgx.Tx, shadow Build) error {
	if err := shadow.ddl(ctx, tx, shadow.Number(), "declare", "grants"); err != nil {
		return err
	}
	return update(ctx, tx, shadow.Ref, "prepared = true, problem = '', "+restartWorkers)
}

// retryNow makes dead letters of b due for an immediate retry: the deferred events of the given partition keys, or all
// dead letters if keys is nil. The caller has fenced b.
func (b Build) retryNow(ctx context.Context, tx pgx.Tx, keys []string) error {
	batch := &pgx.Batch{}
	b.deadLetters().RetryNow(batch, keys, keys != nil)
	return tx.SendBatch(ctx, batch).Close()
}
