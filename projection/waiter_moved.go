package projection

import (
	"context"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

var arrivalSQL = `SELECT s.epoch::text, coalesce(` + tenantsql.ArrivalSQL("$1") + `, '{}') FROM {schema}.store s WHERE s.singleton`

// followMove replaces a token that an earlier shard of the context's tenant has issued with one of this store. It reports
// false for any other token.
func (q *tokenWait) followMove(ctx context.Context, db Querier) (bool, error) {
	tenant := tenancy.From(ctx)
	if tenant == "" {
		return false, nil
	}
	var epoch string
	var arrival tenantsql.Arrival
	err := query(ctx, db, scanInto(&epoch, &arrival), pgsql.Expand(arrivalSQL, q.store), tenant)
	if pgsql.Is(err, pgsql.InsufficientPrivilege) { // the role reads no tenant's rows, so the tenant is only metadata
		return false, nil
	} else if err != nil {
		return false, err
	}
	token, ok := arrival.Translate(q.token, uuid.MustParse(epoch))
	if ok {
		own := newTokenWait(token)
		q.token = own.token
		q.partitions = own.partitions
		q.positions = own.positions
		q.want = own.want
	}
	return ok, nil
}
