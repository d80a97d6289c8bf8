package schema

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/internal/evolution/shape"
)

// WorkerGrantsSQL returns the statements that grant each table to {role}. They also apply to the schema of the latest
// release, whose migration then extends them to the new tables.
func WorkerGrantsSQL() string {
	var script []string
	for _, t := range Tables() {
		grant := fmt.Sprintf("GRANT %s ON {schema}.%s TO {role};", t.Worker, t.Name)
		if t.Since != 0 {
			grant = fmt.Sprintf("DO $$ BEGIN IF to_regclass('{schema}.%s') IS NOT NULL THEN %s END IF; END $$;", t.Name, grant)
		}
		script = append(script, grant)
	}
	return strings.Join(script, "\n")
}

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
	// Needs is set if a role may lack the right to read the table. Such a role keeps no rows in it.
	Needs Right
}

// PayloadsSQL selects kind, type, stream_id, schema_version, tenant and data from a table that has a Search.
func (t Table) PayloadsSQL() string {
	s := t.Search
	sql := fmt.Sprintf("SELECT %s AS kind, %s AS type, %s AS stream_id, %s AS schema_version, %s AS tenant, data FROM {schema}.%s",
		s.Kind, cmp.Or(s.Type, "type"), cmp.Or(s.Stream, "''"), cmp.Or(s.Version, "1"), cmp.Or(s.Tenant, "tenant"), t.Name)
	if s.Where != "" { // even WHERE true would keep PostgreSQL from merging this query into a UNION ALL
		sql += " WHERE " + s.Where
	}
	return sql
}

// Values of Search.Kind.
const (
	eventKind   = "'" + shape.Event + "'"
	commandKind = "'" + shape.Command + "'"
	stateKind   = "'" + shape.State + "'"
	messageKind = "CASE topic WHEN 'commands' THEN " + commandKind + " ELSE " + eventKind + " END"
)
