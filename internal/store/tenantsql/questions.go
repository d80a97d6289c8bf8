package tenantsql

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Other packages compose their statements from these fragments. Each string parameter is an SQL expression.

// HasTenantsSQL is true if the store has tenants. If an older schema lacks the column, the name refers to the outer
// query: keys, erasures and projections are also opened before a migration.
const HasTenantsSQL = `(SELECT (SELECT tenants FROM {schema}.store WHERE singleton) FROM (SELECT false AS tenants) older)`

// HasTenants reports whether the store has tenants.
func HasTenants(ctx context.Context, db pgsql.DB, schema string) (has bool, err error) {
	err = db.QueryRow(ctx, pgsql.Expand("SELECT "+HasTenantsSQL, schema)).Scan(&has)
	return has, err
}

// StateSQL is the [tenancy.State] of a tenant.
func StateSQL(tenant string) string { return LockedStateSQL(tenant, "") }

// LockedStateSQL is like [StateSQL], and delays a change of the state by a locking clause such as FOR SHARE.
func LockedStateSQL(tenant, lock string) string {
	return `coalesce((SELECT known.state FROM {schema}.tenants known WHERE known.name = ` + tenant + ` ` + lock + `), '')`
}

// SecretSQL is the key with which a tenant's requests are hashed, or NULL if the tenant is unknown.
func SecretSQL(tenant string) string {
	return `(SELECT known.secret FROM {schema}.tenants known WHERE known.name = ` + tenant + `)`
}

// InStateSQL selects the name of each tenant that is in one of the states.
func InStateSQL(states ...tenancy.State) string {
	listed := make([]string, len(states))
	for i, state := range states {
		listed[i] = `'` + string(state) + `'`
	}
	candidates := ExceptSQL()
	if !slices.Contains(states, tenancy.Active) {
		candidates = ExceptSQL(tenancy.Active)
	}
	return candidates + ` AND state IN (` + strings.Join(listed, ", ") + `)`
}

// ExceptSQL selects the name of each known tenant that is in none of the states. If they include [tenancy.Active], the
// query can use the index of the few other tenants.
func ExceptSQL(states ...tenancy.State) string {
	sql := `SELECT name FROM {schema}.tenants WHERE true`
	for _, state := range states {
		sql += ` AND state <> '` + string(state) + `'`
	}
	return sql
}

// QueueInactive queues the statement that adds to states those of the tenants that are known, but not active.
func QueueInactive(b *pgx.Batch, schema string, tenants []string, states map[string]tenancy.State) {
	const sql = `SELECT name, state FROM {schema}.tenants WHERE name = ANY ($1::text[]) AND state <> 'active'`
	b.Queue(pgsql.Expand(sql, schema), tenants).Query(func(rows pgx.Rows) error {
		var name string
		var state tenancy.State
		_, err := pgx.ForEachRow(rows, []any{&name, &state}, func() error {
			states[name] = state
			return nil
		})
		return err
	})
}

// OwnerSQL is the tenant that [tenancy.Split] returns.
func OwnerSQL(stored string) string { return `split_part(` + stored + `, '/', 1)` }

// OwnsSQL is [tenancy.Owns] for a tenant that is not empty.
func OwnsSQL(tenant, stored string) string {
	return `starts_with(` + stored + `, ` + tenant + ` || '/')`
}

// InRangeSQL is true if a column with the collation "C" is within [tenancy.Range]. Unlike [OwnsSQL], it can use an index.
func InRangeSQL(tenant, stored string) string {
	return stored + ` >= ` + tenant + ` || '/' AND ` + stored + ` < ` + tenant + ` || '0'`
}

// SagaRowsSQL is true for a tenant's rows in a table of saga instances, and finds them in its index. The columns saga and
// key must need no qualifier.
func SagaRowsSQL(tenant string) string {
	return `saga = ANY ((SELECT {schema}.stored_sagas())::text[]) AND ` + InRangeSQL(tenant, "key")
}

// MessagesSQL is true for the outbox rows with a payload that can concern a tenant, and finds them in an index. The
// columns data and tenant must need no qualifier.
func MessagesSQL(tenant string) string { return `data IS NOT NULL AND tenant IN ('', ` + tenant + `)` }

// KeySQL is [tenancy.Key] for the name of a stream and a tenant that is not empty.
func KeySQL(tenant, stream string) string {
	return `regexp_replace(` + stream + `, '-', '-' || ` + tenant + ` || '/')`
}

// TrimKeySQL is [tenancy.TrimKey]. If tenant is NULL, it is the stored key.
func TrimKeySQL(tenant, stored string) string {
	dash := `strpos(` + stored + `, '-')`
	return `CASE WHEN starts_with(substr(` + stored + `, nullif(` + dash + `, 0) + 1), ` + tenant + ` || '/')
            THEN CASE WHEN ` + dash + ` > 1 THEN left(` + stored + `, ` + dash + `) ELSE '' END || substr(` + stored + `, ` + dash + ` + length(` + tenant + `) + 2)
            ELSE ` + stored + ` END`
}
