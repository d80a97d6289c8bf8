package mapping

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Key is an addressable value of a [KeyType]. It identifies a row of a view.
type Key reflect.Value

// KeyType returns the type of a struct that holds a tenant and a key of type own.
func KeyType(own reflect.Type) reflect.Type {
	return reflect.StructOf([]reflect.StructField{{Name: "Tenant", Type: reflect.TypeFor[string]()}, {Name: "Key", Type: own}})
}

// Tenant returns the field for the tenant, which is empty unless the table is [Table.PerTenant].
func (k Key) Tenant() reflect.Value { return reflect.Value(k).Field(0) }

// Own returns the field for the view's own key.
func (k Key) Own() reflect.Value { return reflect.Value(k).Field(1) }

// For returns the addressable value that the key columns of t map.
func (k Key) For(t *Table) reflect.Value {
	if t.PerTenant() {
		return reflect.Value(k)
	}
	return k.Own()
}

// WithTenants returns the table that t, a result of [NewTable], is in a store with tenants. Unless t is Global, its first
// key column is tenant, and its key columns map a [Key].
func (t *Table) WithTenants() *Table {
	other := *t
	if other.tenants = true; other.PerTenant() {
		tenant, _ := newColumn(reflect.TypeFor[string](), "tenant", "", "tenant", []int{0}, true) // a string is a valid key
		other.Keys = Columns{tenant}
		for _, c := range t.Keys {
			c.path = slices.Concat([]int{1}, c.path)
			other.Keys = append(other.Keys, c)
		}
		other.Keys[1:].limitWords(t, maxKeyWords) // for the new paths
	}
	other.build()
	return &other
}

// PerTenant reports whether [Table.WithTenants] has added the column tenant.
func (t *Table) PerTenant() bool { return t.tenants && !t.Global }

// OwnKeys returns the key columns without that column.
func (t *Table) OwnKeys() Columns {
	if t.PerTenant() {
		return t.Keys[1:]
	}
	return t.Keys
}

// Mark returns the text that [Table.WithTenants] puts before the fingerprint.
func (t *Table) Mark() string {
	if t.Global {
		return control.GlobalView
	}
	return control.PerTenantView
}

// CheckTenantColumn returns an error if [Table.WithTenants] would add a column that t already has.
func (t *Table) CheckTenantColumn() error {
	for _, c := range t.Columns() {
		if c.Name == "tenant" && !t.Global {
			return fmt.Errorf(`%s: a store with tenants fills the column "tenant" itself: remove the field, give it another db tag, or set Global`, c.field)
		}
	}
	return nil
}

// TenantOf returns the tenant of the rows that e changes in t.
func (t *Table) TenantOf(e *eventstore.EventData) (string, error) {
	switch tenant := tenancy.Of(e); {
	case t.Global:
		return "", nil
	case t.tenants == (tenant != ""):
		return tenant, nil
	case t.tenants:
		return "", errors.New("projection: the event has no tenant, but the view's store has tenants: set Global, or read a store with tenants")
	}
	return "", errors.New("projection: the event has a tenant, but the view's store has none: set Config.Tenants there, or set Global")
}

// Scope restricts reads to one tenant. The zero value changes nothing.
//
// A reader does not know whether the store has tenants, so its SQL fits both kinds of table. It names the column tenant
// without a table, inside a query that has such a column too. PostgreSQL resolves the name to the table's column if
// there is one, and removes the other case when it plans the statement.
type Scope struct {
	// Tenant is the tenant of the context, or empty.
	Tenant string
	// Store is the schema of the event store. It is empty if reads are not restricted.
	Store string
	// Denied is set if the role may not read the store's tables. Reads of a table with tenants then fail.
	Denied bool
	worker bool
}

// NewScope returns the scope of a read with ctx.
func NewScope(ctx context.Context, store string) Scope {
	tenant := tenancy.From(ctx)
	if tenant != "" && tenancy.CheckName(tenant) != nil { // PostgreSQL may be unable to receive it
		tenant = "(invalid name)"
	}
	return Scope{Tenant: tenant, Store: store, worker: tenancy.IsWorker(ctx, tenant)}
}

// Scope returns the scope of a read of t with ctx.
func (t *Table) Scope(ctx context.Context, store string) Scope {
	if t.Global || t.CheckTenantColumn() != nil {
		return Scope{}
	}
	return NewScope(ctx, store)
}

// HasTenant reports whether the reads name a tenant.
func (s Scope) HasTenant() bool { return s.Tenant != "" && !s.Denied }

// IfPerTenant returns a query for one value: then if table has the column tenant, and otherwise otherwise.
func IfPerTenant(table, then, otherwise string) string {
	return "(SELECT z.* FROM (SELECT ''::text AS tenant) o, LATERAL (SELECT CASE WHEN tenant IS NULL THEN " + then + " ELSE " + otherwise +
		" END FROM (SELECT (NULL::" + table + ").*) z) z)"
}

// RowsOf returns a query for the rows of table that belong to the tenant in an SQL expression, or for all rows if the
// table has no column tenant.
func RowsOf(table, tenant string) string {
	return "(SELECT y.* FROM (SELECT " + tenant + " AS tenant) o, LATERAL (SELECT * FROM " + table + " WHERE tenant = o.tenant) y)"
}

const noTenant = "daybook: the read names no tenant"

// Restrict rewrites each "FROM table x" of a query. The query then reads only the tenant's rows, and fails unless the
// store serves that tenant. Pass its error to [Scope.Explain].
func (s Scope) Restrict(table, sql string, args []any) (string, []any) {
	if s.Store == "" {
		return sql, args
	}
	rows, check := table, "'"+noTenant+"'"
	if s.HasTenant() {
		sql = tenantsql.Own(sql)
		args = append(slices.Clip(args), s.Tenant)
		n := len(args)
		if _, ok := args[0].(pgx.QueryExecMode); ok {
			n--
		}
		tenant := fmt.Sprintf("$%d::text", n)
		if rows, check = RowsOf(table, tenant), pgsql.Quote(s.Store, "require_tenant")+"("+tenant+")::text"; s.worker {
			check = "'true'"
		}
	}
	from := " FROM " + rows + " x CROSS JOIN (SELECT FROM " + IfPerTenant(table, check, "'true'") + " c(ok) WHERE ok::boolean) admitted"
	return strings.ReplaceAll(sql, " FROM "+table+" x", from), args
}

// Explain converts the refusal of a restricted query to an error of package eventstore.
func (s Scope) Explain(err error) error {
	missing := pgsql.Is(err, "22P02") && strings.Contains(err.Error(), noTenant) // invalid_text_representation
	switch {
	case missing && s.Tenant == "":
		return tenancy.ErrMissing
	case missing:
		return errors.New(`the store has tenants, but this role may not read it: give it the grants of a reader, listed in docs/guides/row-security.md`)
	}
	return tenantsql.Explain(err)
}
