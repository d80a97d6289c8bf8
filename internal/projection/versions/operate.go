package versions

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrRefused matches the error of an operation that does not fit the projection's state. Nothing was changed.
var ErrRefused = sentinel.ErrProjectionRefused

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRefused, fmt.Sprintf(format, args...))
}

const pausedByOperator = "paused by an operator"

// Pause stops the workers of a version and its shadow. Version 0 selects all versions that can be paused.
func Pause(ctx context.Context, pool pgsql.Beginner, ref registry.Ref) error {
	return forEach(ctx, pool, ref, func(tx pgx.Tx, b Build) error {
		switch {
		case !b.canPause():
			return refuse("version %d is inline, so appends apply it: only its rebuild can be paused", b.Version)
		case b.State == "paused":
			return nil
		}
		return registry.SetPaused(ctx, tx, b.Ref, true, pausedByOperator)
	})
}

// Resume restarts a paused or stopped version and its shadow. Version 0 selects all versions that can be resumed.
func Resume(ctx context.Context, pool pgsql.Beginner, ref registry.Ref) error {
	return forEach(ctx, pool, ref, func(tx pgx.Tx, b Build) error {
		switch {
		case b.Overwritten:
			return refuseOverwritten(b)
		case b.Blocked() == "":
			return nil
		case b.needsSwitch():
			return refuse("version %d is paused (%s): switch to it instead", b.Version, b.Reason)
		}
		return resume(ctx, tx, b)
	})
}

// forEach calls f for the builds that ref selects. If f returns [ErrRefused] for some builds, forEach ignores that,
// unless f refuses all of them.
func forEach(ctx context.Context, pool pgsql.Beginner, ref registry.Ref, f func(pgx.Tx, Build) error) error {
	return Transact(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		refusal := refuseUnknown(ref)
		for _, b := range builds {
			if ref.Version != 0 && b.Number() != ref.Version {
				continue
			}
			err := f(tx, b)
			if err != nil && !errors.Is(err, ErrRefused) {
				return err
			}
			if refusal != nil {
				refusal = err
			}
		}
		return refusal
	})
}

func refuseUnknown(ref registry.Ref) error {
	return refuse("version %d is not installed: see `%s`", ref.Version, safetext.Command("daybook projection show %s", ref.Name))
}

func refuseOverwritten(b Build) error {
	return refuse("another version has taken over the tables of version %d: deploy its code under a higher Version", b.Version)
}

// resume unpauses a build, clears its problem and restarts its workers, including those that had stopped on an error.
func resume(ctx context.Context, tx pgx.Tx, b Build) error {
	if err := registry.SetPaused(ctx, tx, b.Ref, false, ""); err != nil {
		return err
	}
	return update(ctx, tx, b.Ref, "problem = '', "+restartWorkers)
}

// Request asks for a switch to a version, and replaces any earlier request. Version 0 selects the build that [Pending]
// returns.
func Request(ctx context.Context, pool pgsql.Beginner, ref registry.Ref) error {
	return Transact(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		b, found := Find(builds, ref.Version)
		if ref.Version == 0 {
			if b, found = Pending(builds); !found {
				return refuse("no version is being built: name the version to switch to")
			}
		}
		if !found {
			return refuseUnknown(ref)
		}
		return request(ctx, tx, builds, b)
	})
}

// Rollback asks for a switch to the lower version that was active last.
func Rollback(ctx context.Context, pool pgsql.Beginner, store, name string) error {
	return Transact(ctx, pool, store, name, func(tx pgx.Tx, builds []Build) error {
		active, _ := ActiveOf(builds)
		previous := predecessor(builds, active)
		if previous.Version == 0 {
			return refuse("version %d has no retired predecessor: switch to a version by its number, or cancel the rebuild", active.Version)
		}
		return request(ctx, tx, builds, previous)
	})
}

// predecessor returns the lower version that was active last, or the zero Build.
func predecessor(builds []Build, active Build) (previous Build) {
	for _, b := range builds {
		if b.Role == Retired && b.Version < active.Version && !b.RetiredAt.Before(previous.RetiredAt) {
			previous = b
		}
	}
	return previous
}

func request(ctx context.Context, tx pgx.Tx, builds []Build, b Build) error {
	if b.Overwritten {
		return refuseOverwritten(b)
	}
	active, _ := ActiveOf(builds)
	if _, err := mirrorsFollowing(ctx, tx, active, b); err != nil {
		return err
	}
	if b.Role != Active && b.Blocked() != "" {
		if err := resume(ctx, tx, b); err != nil {
			return err
		}
	}
	for _, other := range builds {
		if other.Intent == Requested && other.Version != b.Version {
			if err := withdraw(ctx, tx, builds, other); err != nil {
				return err
			}
		}
	}
	if b.Role == Active {
		return nil
	}
	return update(ctx, tx, b.Ref, "intent = $3", Requested)
}

// withdraw cancels the request to switch to b. A lower version can still become active by being deployed again.
func withdraw(ctx context.Context, tx pgx.Tx, builds []Build, b Build) error {
	intent := Rejected
	if active, _ := ActiveOf(builds); b.Version < active.Version {
		intent = Auto
	}
	return update(ctx, tx, b.Ref, "intent = $3, problem = ''", intent)
}

// Cancel cancels a projection's pending rebuild or switch. A shadow is deleted. A request to return to a retired
// version is withdrawn. A new version is paused, and no longer becomes active automatically.
func Cancel(ctx context.Context, pool pgsql.Beginner, store, name string) error {
	return Transact(ctx, pool, store, name, func(tx pgx.Tx, builds []Build) error {
		b, found := Pending(builds)
		active, _ := ActiveOf(builds)
		switch {
		case !found:
			return refuse("no rebuild or switch is pending: see `%s`", safetext.Command("daybook projection show %s", name))
		case b.IsShadow():
			return Discard(ctx, tx, b)
		case b.Role == Retired:
			return withdraw(ctx, tx, builds, b)
		case active.Overwritten:
			return refuse("version %d has taken over the tables of version %d: pause it, or deploy a higher Version", b.Version, active.Version)
		}
		if err := registry.SetPaused(ctx, tx, b.Ref, true, "cancelled by an operator"); err != nil {
			return err
		}
		return update(ctx, tx, b.Ref, "intent = $3", Rejected)
	})
}

// Drop deletes a version that is not deployed. An active version must be paused and must be the only version. Its
// shadow and SQL views are deleted with it.
func Drop(ctx context.Context, pool pgsql.Beginner, ref registry.Ref) error {
	err := Transact(ctx, pool, ref.Store, ref.Name, func(tx pgx.Tx, builds []Build) error {
		b, found := Find(builds, ref.Version)
		switch {
		case !found || b.IsShadow():
			return refuseUnknown(ref)
		case b.Role == Active && slices.ContainsFunc(builds, func(o Build) bool { return o.Number() != b.Version }):
			return refuse("version %d is active: switch to another version first, or drop the other versions to delete the projection", b.Version)
		case b.Role == Active && b.IsInline(): // an inline version can be in use without a heartbeat, and dropping it would fail appends
			return refuse("version %d is active and inline, so appends may still apply it: replace it with a version that is not inline first", b.Version)
		case b.Role == Active && b.State != "paused":
			return refuse("version %d is active: to delete the projection, remove it from the application and run `%s` first",
				b.Version, safetext.Command("daybook projection pause %s", b.Name))
		case b.Live:
			return refuse("version %d is still deployed: stop its processes, then wait for their lease to expire (10 s by default)", b.Version)
		}
		if err := b.refuseMirrored(ctx, tx); err != nil {
			return err
		}
		if shadow, found := Find(builds, b.Shadow().Version); found {
			if err := Discard(ctx, tx, shadow); err != nil {
				return err
			}
		}
		if err := b.unpublish(ctx, tx); err != nil {
			return err
		}
		return Discard(ctx, tx, b)
	})
	const dependentObjects = "2BP01"
	switch pg, _ := errors.AsType[*pgconn.PgError](err); {
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return fmt.Errorf("%w: connect as the role that owns its tables, usually the one that migrates", pg)
	case pgsql.Is(err, dependentObjects):
		return refuse("%s: remove that dependency", pg.Detail)
	}
	return err
}

// unpublish drops the SQL views of an active build. It keeps an SQL view that another projection has since taken over.
func (b Build) unpublish(ctx context.Context, tx pgx.Tx) error {
	if b.Role != Active {
		return nil
	}
	var views, tables []string
	if b.IsView() {
		views, tables = []string{pgsql.Quote(b.Home, b.Name)}, []string{pgsql.Quote(b.Home, b.Storage())}
	}
	for _, table := range b.Tables {
		views, tables = append(views, pgsql.Quote(b.Home, table)), append(tables, pgsql.Quote(b.Storage(), table))
	}
	var list string
	err := tx.QueryRow(ctx, `
SELECT coalesce(string_agg(DISTINCT n.reader, ', '), '') FROM unnest($1::text[], $2::text[]) n(reader, source)
  JOIN pg_rewrite r ON r.ev_class = to_regclass(n.reader)
  JOIN pg_depend d ON d.classid = r.tableoid AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass AND d.refobjid = to_regclass(n.source)`,
		views, tables).Scan(&list)
	if err == nil && list != "" {
		_, err = tx.Exec(ctx, "DROP VIEW "+list)
	}
	return err
}

// Throttle limits the events per second of a projection's inactive builds. 0 removes the limit.
func Throttle(ctx context.Context, pool pgsql.Beginner, store, name string, eventsPerSecond int) error {
	return forEach(ctx, pool, registry.Ref{Store: store, Name: name}, func(tx pgx.Tx, b Build) error {
		return update(ctx, tx, b.Ref, "throttle = $3", eventsPerSecond)
	})
}

// Allowed returns the operator commands that would change b. builds are all builds of b's projection.
func Allowed(builds []Build, b Build) (operations []string) {
	active, found := ActiveOf(builds)
	if !found || b.Overwritten {
		return nil
	}
	allow := func(operation string, applies bool) {
		if applies {
			operations = append(operations, operation)
		}
	}
	next, pending := Pending(builds)
	isNext := pending && next.Version == b.Version
	isPrevious := predecessor(builds, active).Version == b.Version
	selectable := b.Role != Active && !b.IsShadow() && b.Intent != Requested
	allow("pause", b.State == "running" && b.canPause() && (!b.IsShadow() || b.IsInline())) // the shadow of a background projection is paused through its version
	allow("resume", b.Blocked() != "" && !b.needsSwitch())
	failed := isNext && b.State != "paused" && b.Blocked() != "" // Rebuild retries its events
	allow("rebuild", failed || b.Role == Active && !pending && b.hasStorage() && (b.IsView() || !b.IsInline()))
	allow("verify", b.CanRecompute() && !b.HasVerification)
	allow("switch", selectable && !isPrevious)
	allow("rollback", selectable && isPrevious)
	allow("cancel", isNext && (b.IsShadow() || b.Role == Retired || !active.Overwritten))
	return operations
}

func (b Build) canPause() bool { return !b.IsInline() || b.Role == Building && b.IsView() }

// needsSwitch reports whether b was paused because it was cancelled or replaced. [Resume] refuses such a build; an
// operator must switch to it instead.
func (b Build) needsSwitch() bool {
	return b.State == "paused" && b.Reason != pausedByOperator && (b.Intent == Rejected || b.Role == Retired && !b.IsView() && len(b.Tables) == 0)
}
