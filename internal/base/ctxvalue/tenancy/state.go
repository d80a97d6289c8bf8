package tenancy

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/outage"
	"github.com/daybook-go/daybook/internal/base/safetext"
)

// State says whether a store serves a tenant. It is stored.
type State string

// The states of a tenant in one store.
const (
	Unknown   State = "" // the store has no row for the tenant
	Active    State = "active"
	Suspended State = "suspended"
	Draining  State = "draining" // a move has begun; only workers write, to finish accepted work
	Leaving   State = "leaving"  // the tenant is being copied to another store
	Arriving  State = "arriving" // the tenant is being copied to this store, which accepts only moved events
	Left      State = "left"     // another store serves the tenant; its data here is removed
	Deleting  State = "deleting"
	Deleted   State = "deleted"
)

// ErrMissing is the error for a context without a tenant.
var ErrMissing = fmt.Errorf("%w in the context: pass one with daybook.WithTenant, or as the Tenant of the HTTP caller", eventstore.ErrNoTenant)

// Refusal returns the error for using a tenant in state s, or nil if the tenant is active.
func (s State) Refusal(tenant string) error {
	switch s {
	case Active:
		return nil
	case Unknown:
		return fmt.Errorf("%w %q: check the name, or run `%s`", eventstore.ErrUnknownTenant, tenant, safetext.Command("daybook tenant add %s", tenant))
	case Deleting, Deleted:
		return fmt.Errorf("%w %q: it was deleted", eventstore.ErrUnknownTenant, tenant)
	case Suspended:
		return fmt.Errorf("%w: %q is served again after `%s`", eventstore.ErrTenantSuspended, tenant, safetext.Command("daybook tenant resume %s --reason WHY", tenant))
	}
	return fmt.Errorf("%w: %q is moving to another shard, or has moved: retry", eventstore.ErrTenantMoved, tenant)
}

// IsPaused reports whether err means that a tenant's work must wait, without counting an attempt.
func IsPaused(err error) bool {
	return errors.Is(err, eventstore.ErrTenantSuspended) || errors.Is(err, eventstore.ErrTenantMoved)
}

// MustWait reports whether work has failed because a tenant is paused or another store is down. It is tried again without
// counting an attempt, and other work goes on.
func MustWait(err error) bool { return IsPaused(err) || outage.Elsewhere(err) }

// EndsUnattended is [MustWait] without suspensions, which can last for ever. Commands and jobs use their attempts on the
// suspension of another tenant than their own.
func EndsUnattended(err error) bool {
	return errors.Is(err, eventstore.ErrTenantMoved) || outage.Elsewhere(err)
}
