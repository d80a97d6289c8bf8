package tenancy

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
)

// TrimKey reverses [Key].
func TrimKey(tenant, stored string) string {
	head, rest, _ := strings.Cut(stored, "-")
	switch short := Trim(tenant, rest); {
	case short == rest:
		return stored
	case head == "":
		return short
	default:
		return head + "-" + short
	}
}

// Mismatch returns the error for a command that names another tenant than its context.
func Mismatch(named, ofContext string) error {
	return &eventstore.InvalidError{
		Field: "Metadata.Tenant", Value: named, Reason: fmt.Sprintf("differs from %q, the tenant of the context", ofContext),
		Remedy: "leave it empty, and choose the tenant with daybook.WithTenant",
	}
}

// Worker returns the tenant for which ctx derives from [AsWorker], or "".
func Worker(ctx context.Context) string {
	tenant, _ := ctx.Value(workerKey{}).(string)
	return tenant
}

// AsCaller removes the privileges of [AsWorker] from ctx.
func AsCaller(ctx context.Context) context.Context { return context.WithValue(ctx, workerKey{}, nil) }

type batchKey struct{}

// AsBatch returns a context in which a worker enqueues the messages of several tenants. The state of no tenant makes
// that fail.
func AsBatch(ctx context.Context) context.Context {
	return context.WithValue(Replace(ctx, ""), batchKey{}, true)
}

// IsBatch reports whether ctx derives from [AsBatch].
func IsBatch(ctx context.Context) bool { return ctx.Value(batchKey{}) != nil }

// TagID replaces the last three bytes of a random UUID with a checksum that includes the tenant. [CommandID] leaves the
// result unchanged.
func TagID(tenant string, id [16]byte) [16]byte {
	if tenant != "" {
		sum := sha256.Sum256(append(id[:13:13], tenant...))
		copy(id[13:], sum[:])
	}
	return id
}

// CommandID returns the stored ID of a queued command, so that equal IDs of two tenants differ. It is idempotent.
func CommandID(tenant string, id [16]byte) [16]byte {
	if TagID(tenant, id) == id {
		return id
	}
	sum := sha256.Sum256(append(id[:], tenant...))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80 // version 8 of RFC 9562
	return TagID(tenant, [16]byte(sum[:16]))
}
