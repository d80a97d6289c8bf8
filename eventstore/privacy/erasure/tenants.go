package erasure

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// splitSubject reverses [Request.key], whose result is in r.Subject.
func (r *Request) splitSubject(hasTenants bool) {
	if removal, ok := strings.CutPrefix(r.Subject, removalPrefix); ok {
		r.Moved = strings.HasPrefix(r.Subject, control.DeletionPrefix+control.MovedTenant)
		r.Subject, r.Tenant, r.DeleteTenant = "", removal[strings.IndexByte(removal, ' ')+1:], !r.Moved
	} else if stream, ok := strings.CutPrefix(r.Subject, control.DeletionPrefix); ok {
		if r.Subject, r.Stream = "", stream; hasTenants {
			r.Tenant = tenancy.OfKey(stream)
		}
	} else if hasTenants {
		r.Tenant, r.Subject, _ = tenancy.Split(r.Subject)
	}
}

// admit checks the tenant of a request, and locks it against a move. A reapplied request is skipped if its tenant is
// deleted.
func (e *Erasures) admit(ctx context.Context, tx pgx.Tx, r Request, reapplied bool) (skip bool, _ error) {
	hasTenants, err := tenantsql.HasTenants(ctx, tx, e.schema)
	if err != nil || !hasTenants && r.Tenant == "" {
		return false, err
	}
	tenant := cmp.Or(r.Tenant, tenancy.OfKey(r.Stream))
	switch {
	case !hasTenants:
		return false, fmt.Errorf("tenant %q: %w", tenant, tenantsql.ErrDisabled)
	case tenant == "":
		return false, fmt.Errorf(`%w: the store has tenants: name the subject's with --tenant or Request.Tenant, and a stream as "order-TENANT/812"`, eventstore.ErrNoTenant)
	case r.Stream != "" && tenant != tenancy.OfKey(r.Stream):
		return false, &eventstore.InvalidError{Field: "Stream", Value: r.Stream, Reason: fmt.Sprintf("is not a stream of tenant %q", tenant), Remedy: "pass its stored ID"}
	}
	if err := tenancy.CheckName(tenant); err != nil {
		return false, err
	}
	var state tenancy.State
	var known bool
	err = tx.QueryRow(ctx, e.sql(`
SELECT `+tenantsql.LockedStateSQL("$1", "FOR SHARE")+`, EXISTS (SELECT FROM {schema}.erasures WHERE subject = $2)`),
		tenant, r.key()).Scan(&state, &known)
	switch {
	case err != nil:
		return false, err
	case reapplied:
		return state == tenancy.Deleting || state == tenancy.Deleted, e.requireHeld(ctx, tx, tenant, state)
	case known || state == tenancy.Suspended:
		return false, nil
	}
	return false, state.Refusal(tenant)
}

// notHeldError describes a tenant whose data a request to this store may not reach. The transaction stays usable.
type notHeldError string

func (e notHeldError) Error() string { return string(e) }

// requireHeld returns a [notHeldError] if another store may have the tenant's data. A store that is no shard accepts an
// unknown tenant, which may be newer than its backup.
func (e *Erasures) requireHeld(ctx context.Context, tx pgx.Tx, tenant string, state tenancy.State) error {
	switch state {
	case tenancy.Active, tenancy.Suspended, tenancy.Deleting, tenancy.Deleted:
		return nil
	case tenancy.Unknown:
		var isShard bool
		if err := tx.QueryRow(ctx, e.sql("SELECT "+placement.IsShardSQL)).Scan(&isShard); err != nil || !isShard {
			return err
		}
	}
	return notHeldError(fmt.Sprintf("%q (%s)", tenant, cmp.Or(state, "unknown")))
}
