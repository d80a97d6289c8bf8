package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/placement"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// tenantState is the line of a tenant. The secret is not exported, because the idempotency keys that need it are not.
type tenantState struct {
	Name   string        `json:"name"`
	State  tenancy.State `json:"state"`
	Actor  string        `json:"actor,omitempty"`
	Reason string        `json:"reason,omitempty"`
}

func (t tenantState) hasData() bool { return t.State == tenancy.Active || t.State == tenancy.Suspended }

// isSettled reports whether the tenant is neither moving nor being deleted.
func (t tenantState) isSettled() bool {
	return t.hasData() || t.State == tenancy.Left || t.State == tenancy.Deleted
}

func (d Database) tenants() tenantsql.Table { return tenantsql.Table{DB: d.Pool, Schema: d.Schema} }

// exportedTenants returns the tenants that an export lists, sorted by name.
func (d Database) exportedTenants(ctx context.Context) (list []tenantState, _ error) {
	for row, err := range d.tenants().All(ctx) {
		switch t := (tenantState{row.Name, row.State, row.Actor, row.Reason}); {
		case err != nil:
			return nil, err
		case d.Tenant != "" && d.Tenant != t.Name:
		case d.Tenant != "" && row.Fence != tenantsql.Unfenced: // an operator saves its writes; an import must not serve them
			t.State = tenancy.Suspended
			list = append(list, t)
		case d.Tenant != "" && !t.hasData():
			return nil, t.State.Refusal(t.Name)
		case !t.isSettled():
			return nil, fmt.Errorf("tenant %q is %s, so its data is incomplete: let its move or deletion finish", t.Name, t.State)
		default:
			list = append(list, t)
		}
	}
	if d.Tenant != "" && list == nil {
		return nil, tenancy.Unknown.Refusal(d.Tenant)
	}
	return list, nil
}

// assign gives an event line the stored form of its tenant, or refuses it.
func (in *input) assign(line *event, data []byte) error {
	stream, err := eventstore.ParseStreamID(line.Stream)
	e := eventstore.RecordedEvent{Stream: stream, PartitionKey: line.PartitionKey}
	e.Type, e.Flags, e.Metadata.Tenant = line.Type, eventstore.Flags(line.Flags), line.Tenant
	switch {
	case err != nil || in.into == "":
	case cmp.Or(line.Tenant, in.into) != in.into:
		return invalid("tenant", line.Tenant, "differs from --tenant", "import this file without --tenant, or remove the field")
	case tenancy.Of(&e.EventData) != "":
	case personal.IsEnvelope(data):
		return errors.New("the event has encrypted personal values, which only the application can encrypt for a tenant: use Tenants.Adopt")
	default:
		tenancy.Adopt(in.into, &e)
	}
	if err := cmp.Or(err, tenancy.PrepareImport(&e, in.hasTenants)); err != nil {
		return err
	}
	if personal.IsEnvelope(data) && personal.TenantOf(data) != tenancy.Of(&e.EventData) {
		return invalid("tenant", line.Tenant, "is not the one for which the payload was encrypted", "keep the line as it was exported")
	}
	if in.isExport && in.runSagas { // the source may have imported the event itself
		e.Flags &^= eventstore.FlagMoved
	}
	line.Stream, line.PartitionKey, line.Tenant, line.Flags = e.Stream.String(), e.PartitionKey, e.Metadata.Tenant, int32(e.Flags)
	return nil
}

// tenantChecks find the lines of tenants that cannot take them.
var tenantChecks = []lineCheck{{
	"tenant %[1]q is unknown: run `daybook tenant add` first, or keep the tenant_state lines of the export",
	`SELECT position, tenant, '', '' FROM lines l WHERE (kind <> 'event' OR flags & (1 << 24) <> 0) AND tenant <> ''
	    AND tenant NOT IN (` + tenantsql.ExceptSQL() + ` UNION SELECT tenant FROM lines WHERE kind = 'tenant')`,
}, {
	"tenant %[1]q is not on this shard: first add it with `daybook tenant add`, with the URLs of all shards and this one as --shard, " +
		"and likewise for the file's other tenants",
	`SELECT position, tenant, '', '' FROM lines l
	  WHERE kind = 'tenant' AND type IN ('active', 'suspended') AND ` + tenantsql.StateSQL("l.tenant") + ` = '' AND ` + placement.IsShardSQL,
}, {
	"tenant %[1]q is %[2]s in this store: import only into an active tenant",
	`SELECT line, tenant, ` + tenantsql.StateSQL("tenant") + `, '' FROM planned
	  WHERE number > stored AND flags & (1 << 24) <> 0 AND tenant IN (` + tenantsql.ExceptSQL(tenancy.Active) + `)
	 UNION ALL SELECT position, tenant, ` + tenantsql.StateSQL("tenant") + `, '' FROM lines l
	  WHERE (` + isNewErasureSQL + `) AND tenant IN (` + tenantsql.ExceptSQL(tenancy.Active, tenancy.Suspended, tenancy.Deleting, tenancy.Deleted) + `)`,
}, {
	"tenant %[1]q is %[2]s in the file, but has data here or in the file: remove its lines, or import into a new store",
	`SELECT position, tenant, type, '' FROM lines l WHERE kind = 'tenant' AND type IN ('left', 'deleted')
	    AND tenant IN (SELECT tenant FROM lines WHERE kind = 'event' UNION ` + tenantsql.ExceptSQL(tenancy.Left, tenancy.Deleted) + `)`,
}}

// checkEnable refuses to turn tenants on with a role that may not.
func (im *importer) checkEnable(ctx context.Context) error {
	if !im.enable {
		return nil
	}
	var allowed bool
	err := im.Pool.QueryRow(ctx, "SELECT has_function_privilege($1::text, 'EXECUTE')", pgsql.Quote(im.Schema, "enable_tenants")+"()").Scan(&allowed)
	if err != nil || allowed {
		return err
	}
	return errors.New("the file has tenants, and this database role may not turn them on: import as the store's owner, or first call App.Migrate with Config.Tenants")
}

// storeTenants adds the file's tenants. A suspended one is active until [importer.suspendTenants].
func (im *importer) storeTenants(ctx context.Context) error {
	if im.enable {
		if enabled, err := tenantsql.Enable(ctx, im.Pool, im.Schema); !enabled {
			return fmt.Errorf("turn tenants on: %w", cmp.Or(err, errors.New("the store is no longer empty: import into a new store")))
		}
	}
	// A tenant that has left belongs to the file of another store. A shard takes a name only through the directory, so it
	// also leaves out the deleted ones.
	return im.changeTenants(ctx, tenancy.Unknown,
		tenantsql.StateSQL("l.tenant")+` = '' AND l.type <> 'left' AND NOT (l.type = 'deleted' AND `+placement.IsShardSQL+`)`)
}

func (im *importer) suspendTenants(ctx context.Context) error {
	return im.changeTenants(ctx, tenancy.Active, `l.type = 'suspended'`)
}

// changeTenants gives the selected tenants the state that the file records, if they are in the state from.
func (im *importer) changeTenants(ctx context.Context, from tenancy.State, where string) error {
	var t tenantState
	rows, _ := im.conn.Query(ctx, im.sql(`
SELECT l.tenant, l.type, l.actor, convert_from(l.data, 'UTF8') FROM lines l WHERE l.kind = 'tenant' AND `+where))
	_, err := pgx.ForEachRow(rows, []any{&t.Name, &t.State, &t.Actor, &t.Reason}, func() error {
		if from == tenancy.Unknown && t.hasData() {
			t.State = tenancy.Active
		}
		_, err := im.tenants().Change(ctx, t.Name, tenantsql.Change{From: []tenancy.State{from}, To: t.State, Actor: t.Actor, Reason: t.Reason})
		return err
	})
	return err
}

// includes reports whether an export has the data of tenant. list is sorted by name.
func (d Database) includes(list []tenantState, tenant string) bool {
	i, listed := slices.BinarySearchFunc(list, tenant, func(t tenantState, name string) int { return cmp.Compare(t.Name, name) })
	return listed && list[i].hasData() || !listed && d.Tenant == ""
}
