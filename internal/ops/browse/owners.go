package browse

import (
	"context"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// MaxOwners is the most tenants that [Reader.SagaOwners] and [Reader.StreamOwners] return.
const MaxOwners = 20

// Owner is a tenant that has something under the name Stored.
type Owner struct{ Tenant, Stored string }

// SagaOwners returns the tenants that have an instance, with one index lookup each. key may include the tenant.
func (r Reader) SagaOwners(ctx context.Context, saga, key string) ([]Owner, error) {
	named, _, found := tenancy.Split(key)
	if !found {
		named = ""
	}
	return r.owners(ctx, `t.name || '/' || $1`, `{schema}.sagas WHERE saga = $4 AND key = k.stored`, key, named, saga)
}

// StreamOwners is like [Reader.SagaOwners] for a stream.
func (r Reader) StreamOwners(ctx context.Context, stream string) ([]Owner, error) {
	return r.owners(ctx, tenantsql.KeySQL("t.name", "$1"), `{schema}.streams WHERE stream_id = k.stored AND version > 0`, stream, tenancy.OfKey(stream))
}

// owners looks for the stored form of name in rows. named is the tenant that name seems to include.
func (r Reader) owners(ctx context.Context, stored, rows, name, named string, args ...any) ([]Owner, error) {
	if err := checkText("name", name); err != nil {
		return nil, err
	}
	return collect[Owner]("the tenants", r.query(ctx, `
SELECT t.name, k.stored FROM (`+tenantsql.ExceptSQL(tenancy.Arriving, tenancy.Left, tenancy.Deleted)+`) t,
       LATERAL (SELECT CASE WHEN t.name = $2 THEN $1::text ELSE `+stored+` END) k(stored), LATERAL (SELECT FROM `+rows+` LIMIT 1) found
 ORDER BY t.name <> $2, t.name LIMIT $3`, append([]any{name, named, MaxOwners}, args...)...))
}
