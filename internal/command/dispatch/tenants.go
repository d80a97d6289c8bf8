package dispatch

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

var (
	errPaused = errors.New("commands: the command waits until its tenant is served again")
	errGone   = errors.New("commands: the command's tenant was deleted or has moved")
)

// checkTenant returns errPaused or errGone if the command must not run. Unless fresh is set, it may use a cache.
func (d *Dispatcher) checkTenant(ctx context.Context, e *entry, fresh bool) error {
	if e.tenant == "" {
		return nil
	}
	table := tenantsql.Table{DB: d.db, Schema: d.schema}
	if !fresh {
		if _, err := d.tenants.Admit(tenancy.AsCaller(ctx), table, e.tenant); err == nil {
			return nil
		}
	}
	row, err := table.Get(ctx, e.tenant)
	switch row.State {
	case tenancy.Suspended, tenancy.Leaving, tenancy.Arriving:
		return errPaused
	case tenancy.Left, tenancy.Deleting, tenancy.Deleted:
		return errGone
	}
	if e.retry.failures > 0 && row.Since.After(e.retry.since) { // a pause does not use up RetryFor
		e.retry.since = row.Since
		e.retry.paused = 0
	}
	return err
}

// unlessDeleted makes a statement that stores operations skip deleted tenants, whose last handlers may return late.
func (d *Dispatcher) unlessDeleted(sql string, entries []*entry) string {
	if !slices.ContainsFunc(entries, func(e *entry) bool { return e.tenant != "" }) {
		return sql
	}
	return strings.Replace(sql, "\nON CONFLICT", d.expand(`
 WHERE `+tenantsql.StateSQL(tenantsql.OwnerSQL("u.scope"))+` NOT IN ('deleting', 'deleted')
ON CONFLICT`), 1)
}
