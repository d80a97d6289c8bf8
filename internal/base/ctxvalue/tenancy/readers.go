package tenancy

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

// ErrNotAsked is [ErrMissing] for a read that could also ask for all tenants.
var ErrNotAsked = fmt.Errorf("%w in the context: pass one with daybook.WithTenant, or ask for all with daybook.AllTenants", eventstore.ErrNoTenant)

type allKey struct{}

// All returns a context without a tenant that asks for the data of all tenants.
func All(ctx context.Context) context.Context {
	return context.WithValue(Replace(ctx, ""), allKey{}, true)
}

// IsAll reports whether ctx derives from [All], and no tenant has been named or removed since.
func IsAll(ctx context.Context) bool { return From(ctx) == "" && ctx.Value(allKey{}) != nil }

type wholeLogKey struct{}

// WholeLog returns a context in which the page readers of the log and the outbox ignore the tenant of ctx. Consumers
// need it: they would pass the events of other tenants for good if their Run were called with a tenant's context.
func WholeLog(ctx context.Context) context.Context {
	if tenant := From(ctx); tenant != "" {
		return context.WithValue(AsCaller(ctx), wholeLogKey{}, tenant)
	}
	return ctx
}

// ConfinesPages reports whether a page reader returns only the events of the tenant of ctx. The context of a handler
// does so again, although it derives from [WholeLog].
func ConfinesPages(ctx context.Context) bool {
	tenant := From(ctx)
	return tenant != "" && (ctx.Value(wholeLogKey{}) != tenant || IsWorker(ctx, tenant))
}
