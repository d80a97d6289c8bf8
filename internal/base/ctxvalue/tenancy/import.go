package tenancy

import (
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
)

// Adopt turns an event of a store without tenants into one of tenant.
func Adopt(tenant string, e *eventstore.RecordedEvent) {
	e.Stream, e.PartitionKey = e.Stream.InTenant(tenant), Key(tenant, e.PartitionKey)
	e.Metadata.Tenant, e.Flags = tenant, e.Flags|eventstore.FlagTenant
}

// AdoptedScopes returns the stored scopes in which tenant can repeat an idempotency key of a store without tenants. A
// default scope, which is "" or "/actor" there, gains the tenant. It looks like an explicit one, which does not.
func AdoptedScopes(tenant, scope string) []string {
	if actor, found := strings.CutPrefix(scope, "/"); found || scope == "" {
		return []string{Scope(tenant, scope), Scope(tenant, Prefix(tenant, actor))}
	}
	return []string{Scope(tenant, scope)}
}

// FormerScopes reverses [AdoptedScopes].
func FormerScopes(tenant, stored string) []string {
	scope := Trim(tenant, stored)
	if actor := Trim(tenant, scope); actor != scope {
		return []string{scope, strings.TrimSuffix("/"+actor, "/")}
	} else if scope != stored {
		return []string{scope}
	}
	return nil
}

// PrepareImport returns an error unless an imported event fits a store with, or without, tenants. It sets the flag of
// an event that belongs to a tenant.
func PrepareImport(e *eventstore.RecordedEvent, hasTenants bool) error {
	tenant, flagged := e.Metadata.Tenant, e.Flags&eventstore.FlagTenant != 0
	invalid := func(field, value, reason, remedy string) error {
		return &eventstore.InvalidError{Field: field, Value: value, Reason: reason, Remedy: remedy}
	}
	const adopt = "use `daybook import --tenant NAME` or Tenants.Adopt for the history of a store without tenants"
	switch {
	case !hasTenants && flagged && tenant != "":
		return invalid("tenant", tenant, "owns the event, but the store has no tenants", "import into a store that was migrated with Config.Tenants")
	case !hasTenants, !flagged && control.Is(e.Stream.Category, e.Type):
		return nil
	case tenant == "":
		return invalid("tenant", "", "is missing, but the store has tenants", adopt)
	case OfKey(e.Stream.String()) != tenant:
		return invalid("stream", e.Stream.String(), fmt.Sprintf("is not a stream of tenant %q", tenant), `name it "category-TENANT/id", or `+adopt)
	case e.PartitionKey != "" && OfKey(e.PartitionKey) != tenant:
		return invalid("partition key", e.PartitionKey, fmt.Sprintf("is not a key of tenant %q", tenant), `put "TENANT/" after its first dash`)
	}
	e.Flags |= eventstore.FlagTenant
	return CheckName(tenant)
}
