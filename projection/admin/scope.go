package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Scope limits a rebuild to the rows of one stream or one tenant. The zero Scope is everything.
type Scope struct {
	// Stream is the name of a stream, such as "order-812". In a store with tenants, set Tenant too, or use the stored name
	// "order-acme/812".
	Stream string `json:"stream,omitempty"`
	Tenant string `json:"tenant,omitempty"`
}

// String describes s for display.
func (s Scope) String() string {
	switch {
	case s.Stream != "":
		return fmt.Sprintf("stream %q", s.Stream)
	case s.Tenant != "":
		return fmt.Sprintf("tenant %q", s.Tenant)
	}
	return viewcheck.Everything
}

// RebuildScope asks a worker to recompute the rows of one stream or tenant in the active version, and waits like
// [Projections.Verify]. The view keeps running, and other rows are not touched. Events that are blocked or discarded stay
// left out. Cancelling ctx does not cancel the rebuild; [Projections.Cancel] does.
//
// It returns the scope that was used, which is wider if the rows of the projection do not follow the requested one. A
// stream needs a view whose folds all use projection.ByStream, or all use projection.ByStreamName. A tenant needs a view
// that is not Global. Both need a view that reads the log. For the zero Scope, RebuildScope has called
// [Projections.Rebuild], so continue with [Projections.Wait].
func (p *Projections) RebuildScope(ctx context.Context, name string, scope Scope) (used Scope, err error) {
	err = p.withBuilds(ctx, "rebuild", name, func(builds []versions.Build) error {
		request, stored, err := p.requestRebuild(ctx, name, scope)
		if err != nil || stored == (Scope{}) {
			return err
		}
		active, _ := versions.ActiveOf(builds)
		return poll(ctx, active, func() (done, hasWorker bool, err error) {
			state, err := request.RebuildState(ctx, p.pool)
			switch {
			case state.Error != "":
				err = errors.New(state.Error)
			case state.Rebuilt == viewcheck.Nothing:
				err = errors.New("it was cancelled")
			case state.Rebuilt == viewcheck.OneStream:
				used = scope
			case state.Rebuilt == viewcheck.OneTenant:
				used = Scope{Tenant: stored.Tenant}
			}
			return state.Rebuilt != "", state.Attended, err
		})
	})
	return used, err
}

// StartRebuildScope requests a rebuild like [Projections.RebuildScope], and returns at once. [Projections.History]
// reports its state and the scope that was used.
func (p *Projections) StartRebuildScope(ctx context.Context, name string, scope Scope) error {
	return p.withBuilds(ctx, "rebuild", name, func([]versions.Build) error {
		_, _, err := p.requestRebuild(ctx, name, scope)
		return err
	})
}

// requestRebuild stores the request, and returns its scope with stored names. If no worker could keep to the scope, it
// starts a rebuild of everything instead, and returns the zero Scope.
func (p *Projections) requestRebuild(ctx context.Context, name string, scope Scope) (request viewcheck.Request, stored Scope, err error) {
	if stored, err = p.resolve(ctx, scope); err != nil {
		return request, stored, err
	}
	width := viewcheck.OneStream
	target := stored.Stream
	if target == "" {
		width = viewcheck.OneTenant
		target = stored.Tenant
	}
	record := p.recording("rebuild", name, 0)
	err = versions.Transact(ctx, p.pool, p.schema, name, func(tx pgx.Tx, builds []versions.Build) error {
		request = viewcheck.Request{}
		active, _ := versions.ActiveOf(builds)
		if !active.CanRecompute() || target == "" {
			return nil
		}
		var err error
		if request, err = viewcheck.SubmitRebuild(ctx, tx, active, width, target); err != nil {
			return err
		}
		return record.insert(ctx, tx, request.ID())
	})
	if err != nil || request.ID() != uuid.Nil {
		return request, stored, err
	}
	return request, Scope{}, versions.Rebuild(ctx, record, p.schema, name)
}

// resolve returns the stored name of the scope's stream, and its tenant. It refuses names that the store lacks, and deleted
// streams.
func (p *Projections) resolve(ctx context.Context, scope Scope) (Scope, error) {
	if scope.Tenant != "" {
		if err := tenancy.CheckName(scope.Tenant); err != nil {
			return scope, fmt.Errorf("%w: %w", ErrRefused, err)
		}
	}
	if scope.Stream != "" {
		stream, err := eventstore.ParseStreamID(scope.Stream)
		if err != nil {
			return scope, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		if tenancy.OfKey(scope.Stream) != scope.Tenant {
			scope.Stream = stream.InTenant(scope.Tenant).String()
		}
	}
	var hasTenants, hasTenant, hasStream, deleted bool
	err := p.pool.QueryRow(ctx, pgsql.Expand(`
SELECT `+tenantsql.HasTenantsSQL+`, `+tenantsql.StateSQL("$1")+` <> '', EXISTS `+eventlog.StreamSQL("$2")+`, {schema}.is_deleted($2)`, p.schema),
		scope.Tenant, scope.Stream).Scan(&hasTenants, &hasTenant, &hasStream, &deleted)
	switch {
	case err != nil:
	case scope.Tenant != "" && !hasTenants:
		err = fmt.Errorf("%w: tenant %q: the store has no tenants: name only a stream, or rebuild everything", ErrRefused, scope.Tenant)
	case scope.Tenant != "" && !hasTenant:
		err = fmt.Errorf("%w: no tenant %q: see `daybook tenant list`", ErrRefused, scope.Tenant)
	case deleted:
		err = fmt.Errorf("%w: stream %q is deleted, and its deletion rebuilds the views: see `daybook erasure list`, or repair the key of a row that remains", ErrRefused, scope.Stream)
	case scope.Stream != "" && !hasStream:
		err = fmt.Errorf("%w: no stream %q: see `daybook stream list`", ErrRefused, scope.Stream)
	case scope.Stream != "" && hasTenants:
		scope.Tenant = tenancy.OfKey(scope.Stream)
	}
	return scope, err
}
