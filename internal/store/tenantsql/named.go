package tenantsql

import (
	"context"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// AllTenants stands for all tenants in the settings daybook.tenant and daybook.reading. No tenant can have this name.
const AllTenants = "*"

// versionName captures the storage of a projection's version, and the table that follows if it is a schema.
var versionName = regexp.MustCompile(`(\w+_v\d+)\b(?:"?\."?(\w+))?`)

// VersionNames returns the names in a statement that may be those of a version's table, for [RefuseVersionsSQL]. No SQL
// view confines such a name to one tenant.
func VersionNames(sql string) (names []string) {
	if !strings.Contains(sql, "_v") && !strings.Contains(sql, "_V") || strings.Contains(sql, ownMark) {
		return nil
	}
	for _, match := range versionName.FindAllStringSubmatch(strings.ToLower(sql), -1) {
		if names = append(names, match[1]); match[2] != "" {
			names = append(names, match[1]+"."+match[2])
		}
	}
	return names
}

// RefuseVersionsSQL fails if one of the names in $1 is a table with the rows of all tenants, and the transaction reads for
// one. It raises the error with a cast, because it also runs before a store is migrated.
const RefuseVersionsSQL = `
SELECT format('daybook: the statement names %s, which has the rows of all tenants: name its SQL view, or a table of the handler without a schema', c.oid::regclass)::int
  FROM pg_policy p JOIN pg_class c ON c.oid = p.polrelid JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE p.polname = 'daybook_tenant' AND ARRAY[c.relname::text, concat(n.nspname, '.', c.relname)] && $1::text[]
   AND current_setting('daybook.reading') <> '` + AllTenants + `'`

// The SQL views read the setting daybook.reading first, and the policies of other roles read only daybook.tenant.
const (
	nameSQL = `
SELECT set_config('daybook.outer', concat(current_setting('daybook.reading', true), '/', current_setting('daybook.tenant', true)), true),
       set_config('daybook.reading', $1, true), set_config('daybook.tenant', $1, true)`
	restoreSQL = `
SELECT set_config('daybook.reading', split_part(current_setting('daybook.outer'), '/', 1), true),
       set_config('daybook.tenant', split_part(current_setting('daybook.outer'), '/', 2), true)`
)

// SendFor sends the statements of b for one tenant, or for [AllTenants]. It names the tenant in the same round trip and
// transaction, so it works behind a pooler, and leaves the settings of db as they were.
func SendFor(ctx context.Context, db pgsql.DB, tenant string, b *pgx.Batch) pgx.BatchResults {
	all := &pgx.Batch{}
	all.Queue(nameSQL, tenant)
	var statements []*pgx.QueuedQuery
	for _, q := range b.QueuedQueries {
		statement := *q
		if tenant == AllTenants {
			statement.SQL += "\n/* all tenants */" // a plan for one tenant cannot serve all
		} else if names := VersionNames(q.SQL); names != nil {
			all.Queue(RefuseVersionsSQL, names)
		}
		statements = append(statements, &statement)
	}
	leading := all.Len()
	all.QueuedQueries = append(all.QueuedQueries, statements...)
	if _, endsWithBatch := db.(*pgxpool.Pool); !endsWithBatch {
		all.Queue(restoreSQL)
	}
	results := db.SendBatch(ctx, all)
	for range leading {
		_, _ = results.Exec() // every later call returns the error again
	}
	return results
}
