package console

import (
	"context"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

func (r *request) tenant() string { return strings.TrimSpace(r.param("tenant")) }

// withTenants offers the tenant filter on a page if the store has tenants. It explains a tenant that the store does
// not serve, whose list would otherwise just look empty.
func withTenants(next pageFunc) pageFunc {
	return func(ctx context.Context, r *request) (_ page, err error) {
		table, name := tenantsql.Table{DB: r.pool, Schema: r.schema}, r.tenant()
		r.hasTenants, err = tenantsql.HasTenants(ctx, r.pool, r.schema)
		if err != nil {
			return page{}, err
		} else if name == "" {
			return next(ctx, r)
		} else if err := tenancy.CheckName(name); err != nil {
			return page{}, err
		}
		switch row, err := table.Get(ctx, name); {
		case err != nil:
			return page{}, err
		case row.State == tenancy.Unknown, row.State == tenancy.Left:
			r.notice = fmt.Sprintf("This database does not hold the tenant %s. Look it up with `daybook tenant list`.", name)
		case row.State != tenancy.Active:
			r.notice = fmt.Sprintf("Tenant %s is %s.", name, row.State)
		}
		return next(ctx, r)
	}
}
