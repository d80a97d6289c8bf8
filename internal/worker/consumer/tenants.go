package consumer

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/protocol"
)

// tenantSource implements Spec.ByTenant. It is not a [KeyReader], because the store does not know these keys.
type tenantSource struct{ Source }

func (s tenantSource) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	page, err := s.Source.ReadPage(ctx, after, f, limit)
	page.Events = slices.Clone(page.Events) // a source may share its pages between readers
	for i := range page.Events {
		page.Events[i].PartitionKey = control.TenantKey(tenancy.Of(&page.Events[i].EventData))
	}
	return page, err
}

func (s tenantSource) BetweenAppends(p eventstore.Position) bool { return betweenAppends(s.Source, p) }

func (s tenantSource) Carries() string { return sourceName(s.Source) }

func (s tenantSource) Begin(ctx context.Context, db *pgxpool.Pool, ref Ref) (eventstore.Position, error) {
	return beginSource(ctx, s.Source, db, ref)
}
