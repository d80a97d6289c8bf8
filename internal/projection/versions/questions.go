package versions

import "github.com/daybook-go/daybook/internal/base/control"

// This file has the questions that other packages ask about builds inside their own statements. The arguments of the
// functions are SQL expressions, never values.

// TypesSQL is the array of the event types that a build handles, or NULL if the consumer is no projection.
func TypesSQL(name, version string) string {
	return "(SELECT own.types FROM {schema}.projection_versions own WHERE own.consumer = " + name + " AND own.version = " + version + ")"
}

// HandledTypesSQL is the array of the event types that the active version of a handler projection handles.
func HandledTypesSQL(name string) string {
	return `ARRAY(SELECT unnest(own.types) FROM {schema}.projection_versions own JOIN {schema}.consumers h USING (consumer, version)
  WHERE own.consumer = ` + name + ` AND own.role = 'active' AND h.kind = 'projection' AND h.fingerprint = '` + Handlers + `')`
}

// ErasureErrorsSQL selects the projections that have failed to apply the erasure of a subject, with the error.
func ErasureErrorsSQL(subject string) string {
	return `SELECT own.consumer, m.error FROM {schema}.projection_versions own, LATERAL (
  SELECT error FROM {schema}.projection_erasures WHERE consumer = own.consumer AND version = own.version AND subject = ` + subject + ` AND error <> '' LIMIT 1) m`
}

// Questions about the queue of version $2 of inline view $1.
const (
	// FirstQueuedSQL is the position of its oldest event, or NULL.
	FirstQueuedSQL = `(SELECT min(position) FROM {schema}.projection_pending WHERE consumer = $1 AND version = $2)`
	// IsQueuedSQL is true if it has the event e.
	IsQueuedSQL = `EXISTS (SELECT FROM {schema}.projection_pending p WHERE p.consumer = $1 AND p.version = $2 AND p.position = e.position)`
)

const (
	// ModelTablesSQL is a FROM clause that joins each relation c of a read model, in the namespace n, with its build v.
	ModelTablesSQL = `pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
  JOIN {schema}.projection_versions v ON v.consumer || '_v' || v.version IN (c.relname::text COLLATE "C", n.nspname::text COLLATE "C")
    OR ('"' || n.nspname || '"."' || c.relname || '"') COLLATE "C" = ANY (v.claimed)`

	// PerTenantViewsSQL selects the names of the views whose active version has rows for each tenant.
	PerTenantViewsSQL = `
SELECT consumer FROM {schema}.consumers c JOIN {schema}.projection_versions v USING (consumer, version)
 WHERE v.role = 'active' AND starts_with(c.fingerprint, '` + control.PerTenantView + `')`

	// SegmentedWindowsSQL selects the names of the windows whose active version has several segments, by their stored shape.
	SegmentedWindowsSQL = `SELECT consumer FROM {schema}.projection_versions WHERE role = 'active' AND fields[1] ~ ', (?!1 )[0-9]+ segments$'`
)
