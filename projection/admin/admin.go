// Package admin inspects and operates projections from any process. It needs a database connection, but no projection
// definitions. The console and the command `daybook projection` are built on it.
//
// Pass the pool and schema of your App to [New]. Rebuilds, switches and verifications are stored as requests, which the
// workers of a running App execute:
//
//	ops := admin.New(pool, "")
//	if err := ops.Rebuild(ctx, "balances"); err != nil {
//		return err
//	}
//	return ops.Wait(ctx, "balances", nil)
package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ErrRefused matches the error for an unknown projection or version, or for an operation that does not fit its state.
// Nothing was changed.
var ErrRefused = versions.ErrRefused

// Projections operates the projections of one store. It is safe for concurrent use.
type Projections struct {
	pool   *pgxpool.Pool
	schema string

	actor, reason string
}

// New returns the projections of the store in schema, by default "daybook". It does not connect.
func New(pool *pgxpool.Pool, schema string) *Projections {
	return &Projections{pool: pool, schema: cmp.Or(schema, pgsql.DefaultSchema)}
}

// Pause stops a version in all processes. Version 0 selects all versions. No batch commits after Pause has returned. An
// inline view cannot be paused, but its rebuild can. A version that is installed during the pause starts paused.
func (p *Projections) Pause(ctx context.Context, name string, version int) error {
	if builds, err := p.builds(ctx, safetext.Clean(name)); err == nil { // a paused worker could not store what it has collected
		p.refresh(ctx, builds)
	}
	return p.changeVersion(ctx, "pause", name, version, versions.Pause)
}

// Resume restarts a paused or stopped version. Version 0 selects all, except cancelled and replaced ones.
func (p *Projections) Resume(ctx context.Context, name string, version int) error {
	return p.changeVersion(ctx, "resume", name, version, versions.Resume)
}

// Switch makes a version active once it has caught up. Version 0 selects the one that is being built.
// It returns at once; see [Projections.Wait].
func (p *Projections) Switch(ctx context.Context, name string, version int) error {
	return p.changeVersion(ctx, "switch", name, version, versions.Request)
}

// Drop deletes a version with its checkpoints, dead letters and tables. It refuses a version that is still deployed.
// The database role must own the tables. The tables of a handler projection that declares no Tables are left in place.
//
// The active version can be dropped only if it is the only one, paused and not inline. That deletes the projection with
// its SQL views, and a later installation starts it afresh.
func (p *Projections) Drop(ctx context.Context, name string, version int) error {
	return p.changeVersion(ctx, "drop", name, version, versions.Drop)
}

// Rebuild replays the log into a copy of the active version, which replaces the current rows when it has caught up. If
// a build is already pending, Rebuild resumes that instead. It returns at once; see [Projections.Wait].
func (p *Projections) Rebuild(ctx context.Context, name string) error {
	return p.withBuilds(ctx, "rebuild", name, func([]versions.Build) error {
		return versions.Rebuild(ctx, p.recording("rebuild", name, 0), p.schema, name)
	})
}

// Rollback switches to the lower version that was active last. A process must run that version, so that it can catch up.
// Higher versions then stay inactive until [Projections.Switch] names them.
func (p *Projections) Rollback(ctx context.Context, name string) error {
	return p.withBuilds(ctx, "roll back", name, func([]versions.Build) error {
		return versions.Rollback(ctx, p.recording("rollback", name, 0), p.schema, name)
	})
}

// Cancel ends the pending rebuild, switch or rollback. A new version keeps its progress for [Projections.Switch]. If
// rebuilds of [Projections.RebuildScope] are pending, Cancel ends only those.
func (p *Projections) Cancel(ctx context.Context, name string) error {
	return p.withBuilds(ctx, "cancel the rebuild of", name, func([]versions.Build) error {
		record := p.recording("cancel", name, 0)
		err := pgsql.Transact(ctx, record, pgsql.MaintenanceTx(), func(tx pgx.Tx) error {
			found, err := viewcheck.CancelRebuilds(ctx, tx, p.schema, name)
			if err == nil && !found {
				return errNoScopes
			}
			return err
		})
		if errors.Is(err, errNoScopes) {
			return versions.Cancel(ctx, record, p.schema, name)
		}
		return err
	})
}

// errNoScopes rolls back the record of a cancellation that has found no rebuild with a scope.
var errNoScopes = errors.New("no rebuild of a stream or tenant is pending")

// Throttle limits the speed of the current or next rebuild, until the switch. It never slows the active version. A rate
// of 0 removes the limit.
func (p *Projections) Throttle(ctx context.Context, name string, eventsPerSecond int) error {
	return p.withBuilds(ctx, "throttle", name, func([]versions.Build) error {
		if eventsPerSecond < 0 || eventsPerSecond > math.MaxInt32 {
			return fmt.Errorf("%w: rate %d: use 1 to %d events per second, or 0 for no limit", ErrRefused, eventsPerSecond, math.MaxInt32)
		}
		return versions.Throttle(ctx, p.recording("throttle", name, 0), p.schema, name, eventsPerSecond)
	})
}

func (p *Projections) changeVersion(ctx context.Context, verb, name string, version int, f func(context.Context, pgsql.Beginner, registry.Ref) error) error {
	return p.withBuilds(ctx, verb, name, func([]versions.Build) error {
		return f(ctx, p.recording(verb, name, version), registry.Ref{Store: p.schema, Name: name, Version: version})
	})
}

// withBuilds calls f with the builds of an installed projection.
func (p *Projections) withBuilds(ctx context.Context, verb, name string, f func([]versions.Build) error) error {
	builds, err := p.builds(ctx, safetext.Clean(name))
	if err == nil && (len(builds) == 0 || builds[0].Name != name) {
		err = fmt.Errorf("%w: no such projection is installed: see `daybook projection list`", ErrRefused)
	}
	if err == nil {
		err = f(builds)
	}
	if err != nil {
		return fmt.Errorf("projection: %s %q: %w", verb, name, err)
	}
	return nil
}

// builds lists builds, including those that an earlier release has installed.
func (p *Projections) builds(ctx context.Context, names ...string) ([]versions.Build, error) {
	if p.pool == nil {
		return nil, errors.New("pool is nil: pass the store's pool to admin.New")
	}
	if err := pgsql.CheckSchema(p.schema); err != nil {
		return nil, err
	}
	switch err := versions.Adopt(ctx, p.pool, p.schema, names...); {
	case pgsql.IsMissing(err):
		return nil, fmt.Errorf("schema %q has no store, or an outdated one: run `daybook migrate`: %w", p.schema, err)
	case err != nil && !pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction):
		return nil, err
	}
	return versions.List(ctx, p.pool, p.schema, names...)
}
