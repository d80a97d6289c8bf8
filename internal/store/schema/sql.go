package schema

import (
	"cmp"
	"fmt"

	"github.com/daybook-go/daybook/internal/evolution/shape"
)

// Search describes the payloads in a table's column data. Its strings are SQL expressions.
type Search struct {
	// Kind is the kind of the payload's type, as package shape names it.
	Kind string
	// Type, Version and Tenant default to the column type, to 1 and to the column tenant.
	Type, Version, Tenant string
	// Stream is set only for the events of the log.
	Stream string
	// Where defaults to all rows.
	Where string
	// OfTenant returns a FROM item that finds the rows of a tenant by index. It is nil for the tables that hold only
	// failed work, which are searched in full.
	OfTenant func(table, tenant string) string
}

// PayloadsSQL selects kind, type, stream_id, schema_version, tenant and data from a table that has a Search. Unless
// the SQL expression tenant is empty, it may leave out the rows of other tenants.
func (t Table) PayloadsSQL(tenant string) string {
	s := t.Search
	from := "{schema}." + t.Name
	if tenant != "" && s.OfTenant != nil {
		from = s.OfTenant(from, tenant)
	}
	sql := fmt.Sprintf("SELECT %s AS kind, %s AS type, %s AS stream_id, %s AS schema_version, %s AS tenant, data FROM %s",
		s.Kind, cmp.Or(s.Type, "type"), cmp.Or(s.Stream, "''"), cmp.Or(s.Version, "1"), cmp.Or(s.Tenant, "tenant"), from)
	if s.Where != "" { // even WHERE true would keep PostgreSQL from merging this query into a UNION ALL
		sql += " WHERE " + s.Where
	}
	return sql
}

// byStream is a Search.OfTenant. OFFSET 0 keeps the plan on the index of stream IDs.
func byStream(table, tenant string) string {
	return `{schema}.tenant_ranges(` + tenant + `) r, LATERAL (SELECT * FROM ` + table + ` WHERE stream_id >= r.lo AND stream_id < r.hi OFFSET 0) t`
}

// byCondition returns a Search.OfTenant for a condition that has an index.
func byCondition(condition func(tenant string) string) func(table, tenant string) string {
	return func(table, tenant string) string {
		return `(SELECT * FROM ` + table + ` WHERE ` + condition(tenant) + `) t`
	}
}

// Values of Search.Kind.
const (
	eventKind   = "'" + shape.Event + "'"
	commandKind = "'" + shape.Command + "'"
	stateKind   = "'" + shape.State + "'"
	messageKind = "CASE topic WHEN 'commands' THEN " + commandKind + " ELSE " + eventKind + " END"
)
