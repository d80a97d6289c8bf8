// Package tenancy defines how a store with tenants keeps them apart: the tenant of a context or an event, and the
// stored forms of a tenant's names. Every function that takes a tenant leaves its input unchanged if the tenant is empty.
package tenancy

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// MaxName is the maximum length of a tenant's name in bytes.
const MaxName = 64

// CheckName returns an [*eventstore.InvalidError] unless name can be the name of a tenant.
func CheckName(name string) error {
	valid := name != "" && len(name) <= MaxName
	for i := 0; valid && i < len(name); i++ {
		c := name[i]
		valid = 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || i > 0 && (c == '-' || c == '_' || c == '.')
	}
	if valid {
		return nil
	}
	return &eventstore.InvalidError{
		Field: "tenant", Value: name, Reason: "is not a tenant's name",
		Remedy: fmt.Sprintf(`use 1 to %d ASCII letters, digits, "-", "_" and ".", and start with a letter or digit`, MaxName),
	}
}

// With returns a context for tenant.
func With(ctx context.Context, tenant string) context.Context {
	if tenant == "" {
		return ctx
	}
	return eventstore.WithMetadata(ctx, eventstore.Metadata{Tenant: tenant})
}

// Replace is like [With], but an empty tenant removes that of ctx, and undoes [All].
func Replace(ctx context.Context, tenant string) context.Context {
	if tenant == "" && (From(ctx) != "" || IsAll(ctx)) {
		return withoutTenant{ctx}
	}
	return With(ctx, tenant)
}

type withoutTenant struct{ context.Context }

func (c withoutTenant) Value(key any) any {
	if key == (allKey{}) {
		return nil
	}
	value := c.Context.Value(key)
	if m, ok := value.(eventstore.Metadata); ok {
		m.Tenant = ""
		return m
	}
	return value
}

// From returns the tenant that ctx names, unchecked. In a store without tenants it is only metadata.
func From(ctx context.Context) string { return eventstore.MetadataFrom(ctx).Tenant }

// Of returns the tenant that an event or message belongs to, or "" if it comes from a store without tenants.
func Of(e *eventstore.EventData) string {
	if e.Flags&eventstore.FlagTenant == 0 {
		return ""
	}
	return e.Metadata.Tenant
}

// Moved reports whether an event has already had its effects in another store; see [eventstore.FlagMoved].
func Moved(e *eventstore.EventData) bool { return e.Flags&eventstore.FlagMoved != 0 }

type workerKey struct{}

// AsWorker returns a context for a worker that continues work which the store has accepted for tenant. It can read in
// every state of the tenant, and can append while the tenant is [Active] or [Draining].
func AsWorker(ctx context.Context, tenant string) context.Context {
	if tenant == "" {
		return ctx
	}
	return context.WithValue(With(ctx, tenant), workerKey{}, tenant)
}

// IsWorker reports whether ctx derives from [AsWorker] for tenant.
func IsWorker(ctx context.Context, tenant string) bool { return ctx.Value(workerKey{}) == tenant }

// Prefix returns the stored form of a name that is unique within a tenant, such as a saga's key: "acme/order-7".
func Prefix(tenant, name string) string {
	if tenant == "" {
		return name
	}
	return tenant + "/" + name
}

// Split reverses [Prefix] in a store with tenants. If stored has no prefix, it returns stored, "" and false.
func Split(stored string) (tenant, name string, found bool) { return strings.Cut(stored, "/") }

// Owns reports whether stored has the prefix of tenant. The empty tenant owns all names.
func Owns(tenant, stored string) bool { return tenant == "" || Trim(tenant, stored) != stored }

// Range returns the bounds of the names with the prefix of tenant, in byte order: first <= name < end.
func Range(tenant string) (first, end string) { return tenant + "/", tenant + "0" } // "0" follows "/"

// Trim reverses [Prefix].
func Trim(tenant, stored string) string {
	if owner, name, found := Split(stored); found && tenant != "" && owner == tenant {
		return name
	}
	return stored
}

// Key returns the stored form of a partition key. The tenant follows the first dash, so that a key which is a stream's
// name stays equal to that stream's default key: "account-42" becomes "account-acme/42", and "c7" becomes "-acme/c7".
func Key(tenant, key string) string {
	if tenant == "" || key == "" {
		return key
	}
	if head, rest, found := strings.Cut(key, "-"); found && head != "" {
		return head + "-" + tenant + "/" + rest
	}
	return "-" + tenant + "/" + key
}

// maxKey is the length in bytes of the longest stored partition key.
const maxKey = 512

// Assign gives the partition key of a prepared write its stored form, and calls [Mark].
func Assign(tenant string, w *eventstore.Write) error {
	if tenant == "" {
		return nil
	}
	if key := w.PartitionKey; key != w.Stream.String() {
		if w.PartitionKey = Key(tenant, key); len(w.PartitionKey) > maxKey {
			return &eventstore.InvalidError{
				Field: "PartitionKey", Value: key, Reason: fmt.Sprintf("has more than %d bytes with its tenant", maxKey), Remedy: "use a shorter key",
			}
		}
	}
	return Mark(tenant, w.Events)
}

// Mark marks prepared events as those of tenant.
func Mark(tenant string, events []eventstore.EventData) error {
	for i := 0; i < len(events) && tenant != ""; i++ {
		e := &events[i]
		if e.Metadata.Tenant != tenant {
			return &eventstore.InvalidError{
				Field: "Metadata.Tenant", Value: e.Metadata.Tenant, Reason: fmt.Sprintf("differs from %q, the tenant of the context", tenant), Remedy: "leave it empty",
			}
		}
		e.Flags = e.Flags&^eventstore.FlagMoved | eventstore.FlagTenant
	}
	return nil
}

// OfKey returns the tenant in a stored stream ID or partition key of a store with tenants, or "". The SQL function
// tenant_of does the same.
func OfKey(stored string) string {
	_, rest, _ := strings.Cut(stored, "-")
	if tenant, _, found := Split(rest); found {
		return tenant
	}
	return ""
}

// Short reverses [eventstore.StreamID.InTenant].
func Short(tenant string, stored eventstore.StreamID) eventstore.StreamID {
	return eventstore.NewStreamID(stored.Category, Trim(tenant, stored.ID))
}

// MaxScope is the length in bytes of the longest scope of an idempotency key that stores accept.
const MaxScope = 200

// Scope returns the stored scope of a tenant's idempotency key. It hashes a scope that only the prefix makes too long.
func Scope(tenant, scope string) string {
	if tenant != "" && len(scope) <= MaxScope && len(tenant)+1+len(scope) > MaxScope {
		sum := sha256.Sum256([]byte(scope))
		scope = "sha256:" + hex.EncodeToString(sum[:])
	}
	return Prefix(tenant, scope)
}
