package eventstore

import (
	"errors"
	"strings"
)

// The errors of a store with tenants. In each case, nothing was read or written.
var (
	// ErrNoTenant means that the context names no tenant. Set one with daybook.WithTenant.
	ErrNoTenant = errors.New("eventstore: no tenant")
	// ErrUnknownTenant means that the tenant has not been added, or was deleted.
	ErrUnknownTenant = errors.New("eventstore: unknown tenant")
	// ErrTenantSuspended means that an operator has suspended the tenant.
	ErrTenantSuspended = errors.New("eventstore: tenant suspended")
	// ErrTenantMoved means that the tenant is being moved to another shard, or is already there. Find its shard again
	// and retry; [IsRetryable] reports true.
	ErrTenantMoved = errors.New("eventstore: tenant moved")
)

// The flags that a store sets.
const (
	// FlagTenant marks an event that belongs to its Metadata.Tenant. See [StreamID.InTenant].
	FlagTenant Flags = 1 << 24
	// FlagMoved marks an event that an import or a move brought from another store, where it has already had its effects.
	// Read models apply it. Sagas and reactors skip it, and handlers emit nothing for it. An append clears the flag.
	FlagMoved Flags = 1 << 25
)

// InTenant returns the ID under which a store with tenants holds a tenant's stream: "account-acme/42" for "account-42".
// Without a tenant, it returns s.
//
// Repositories, replies and decoded events use the short ID. A store's own methods, a [RecordedEvent] and broker
// messages use the stored one.
func (s StreamID) InTenant(tenant string) StreamID {
	if tenant != "" && s.ID != "" { // an empty ID stays invalid
		s.ID = tenant + "/" + s.ID
	}
	return s
}

// ShortStream returns the event's stream as its tenant names it. It reverses [StreamID.InTenant].
func (e RecordedEvent) ShortStream() StreamID {
	if e.Flags&FlagTenant != 0 {
		if tenant, id, found := strings.Cut(e.Stream.ID, "/"); found && tenant == e.Metadata.Tenant {
			return StreamID{e.Stream.Category, id}
		}
	}
	return e.Stream
}
