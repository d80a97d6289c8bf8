package pgstore

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Tenant returns the tenant of ctx. It fails if that tenant is missing, unknown, suspended or moved. A store without
// tenants returns "".
func (s *Store) Tenant(ctx context.Context) (string, error) {
	if !s.hasTenants {
		return "", nil
	}
	tenant := tenancy.From(ctx)
	_, err := s.admit(ctx, tenant)
	return tenant, err
}

// readTenant is [Store.ReadAll] for one tenant. Its cost follows the size of the tenant, not that of the log. The limit
// of the filter counts only the tenant's events.
func (s *Store) readTenant(ctx context.Context, q eventlog.TenantQuery, yield func(eventstore.RecordedEvent, error) bool) error {
	planned := pgsql.Batcher(func(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
		return pgsql.SendBetween(ctx, s.pool, "SELECT "+pgsql.IndexScansSQL+", "+pgsql.CustomPlansSQL, b)
	})
	log := eventlog.Reader{DB: planned, Schema: s.cfg.Schema}
	for e, err := range log.Matching(ctx, q) {
		if err != nil {
			s.resetOnStalePlan(err)
			return fmt.Errorf("postgres: read the log: %w", session.MarkOutage(err))
		}
		if !yield(e, nil) {
			break
		}
	}
	return nil
}

// confinePage returns the part of a page that ctx may see, and notes it as read.
func (s *Store) confinePage(ctx context.Context, page protocol.Page) (_ protocol.Page, err error) {
	page.Events, err = confine(ctx, s, page.Events, func(e *eventstore.RecordedEvent) *eventstore.EventData { return &e.EventData })
	notePage(ctx, page)
	return page, err
}

// confine returns the items of a page that ctx may see. It leaves items unchanged, because readers share pages.
func confine[T any](ctx context.Context, s *Store, items []T, data func(*T) *eventstore.EventData) ([]T, error) {
	if !s.hasTenants || !tenancy.ConfinesPages(ctx) {
		return items, nil
	}
	tenant, err := s.Tenant(ctx)
	if err != nil {
		return nil, err
	}
	var own []T
	for i := range items {
		if tenancy.Of(data(&items[i])) == tenant {
			own = append(own, items[i])
		}
	}
	return own, nil
}

// tenantOf is like [Store.Tenant], but does not check the tenant.
func (s *Store) tenantOf(ctx context.Context) string {
	if !s.hasTenants {
		return ""
	}
	return tenancy.From(ctx)
}

func (s *Store) admit(ctx context.Context, tenant string) (secret []byte, _ error) {
	return s.tenants.Admit(ctx, tenantsql.Table{DB: s.pool, Schema: s.cfg.Schema}, tenant)
}

// checkStream refuses a stream outside the tenant of ctx. Without a tenant, it accepts the stored ID of any stream.
func (s *Store) checkStream(ctx context.Context, stream eventstore.StreamID) error {
	if !s.hasTenants || stream.Category == control.TombstoneCategory {
		return nil
	}
	owner, _, named := tenancy.Split(stream.ID)
	switch tenant := tenancy.From(ctx); {
	case tenant == "" && named, stream.Validate() != nil:
		return nil
	case tenant == "":
		return tenancy.ErrMissing
	case !named || owner != tenant:
		return &eventstore.InvalidError{
			Field: "stream", Value: stream.String(), Reason: fmt.Sprintf("is not a stream of tenant %q", tenant),
			Remedy: "pass the stored ID, which StreamID.InTenant returns",
		}
	}
	_, err := s.admit(ctx, owner)
	return err
}

// assignTenant marks prepared writes as those of the tenant of ctx, and gives their partition keys the stored form.
func (s *Store) assignTenant(ctx context.Context, writes []eventstore.Write) error {
	if !s.hasTenants {
		return nil
	}
	tenant := tenancy.From(ctx)
	for i := range writes {
		w := &writes[i]
		if tenant == "" {
			return tenancy.ErrMissing
		} else if err := cmp.Or(s.checkStream(ctx, w.Stream), tenancy.Assign(tenant, w)); err != nil {
			return err
		}
	}
	return nil
}

// secretOf returns the key for hashing the request of claim. With tenants, it refuses a scope outside the tenant of ctx.
func (s *Store) secretOf(ctx context.Context, claim eventstore.Claim) ([]byte, error) {
	if !s.hasTenants {
		return s.secret, nil
	}
	tenant := tenancy.From(ctx)
	if !tenancy.Owns(tenant, claim.Scope) {
		return nil, &eventstore.InvalidError{
			Field: "Claim.Scope", Value: claim.Scope, Reason: fmt.Sprintf("is not a scope of tenant %q", tenant), Remedy: fmt.Sprintf("start it with %q", tenancy.Prefix(tenant, "")),
		}
	}
	return s.admit(ctx, tenant)
}
