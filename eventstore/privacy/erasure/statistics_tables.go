package erasure

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/projection/versions"
	inventory "github.com/daybook-go/daybook/internal/store/schema"
)

// byOperation groups stored subjects by the kind of their erasure.
func byOperation(subjects []string) map[inventory.Operation][]string {
	groups := map[inventory.Operation][]string{}
	for _, subject := range subjects {
		op := inventory.Forget
		if strings.HasPrefix(subject, removalPrefix) {
			op = inventory.DeleteTenant
		} else if strings.HasPrefix(subject, control.DeletionPrefix) {
			op = inventory.DeleteStream
		}
		groups[op] = append(groups[op], subject)
	}
	return groups
}

// contents are the classes of columns by whose values no statement selects rows.
var contents = []inventory.Class{inventory.Payload, inventory.ErrorText, inventory.Metadata}

// namesOfStreams are the columns whose values only the deletion of a tenant removes. The table streams keeps them.
var namesOfStreams = []string{"stream_id", "partition_key", "tenant"}

// sampledColumns returns the columns of a table whose statistics can hold values that op removes. That includes tables
// that op leaves alone, because statistics outlive the rows of a queue.
func sampledColumns(t inventory.Table, op inventory.Operation) []string {
	action := t.Treatment(op).Action
	columns := t.Columns.Of(contents...)
	others := t.Columns.Of(inventory.Identifier, inventory.OperatorText, inventory.Secret)
	switch {
	case op == inventory.DeleteTenant && action != inventory.Unaffected:
		return append(columns, others...)
	case action == inventory.Shredded:
		return nil
	case action == inventory.Deleted, action == inventory.Awaited: // whole rows go, and a key can be a copy of a value
		return append(columns, slices.DeleteFunc(others, func(c string) bool { return slices.Contains(namesOfStreams, c) })...)
	case action == inventory.Redacted && t.Shared != "": // such as the key of a repaired row
		return append(columns, t.Columns.Of(inventory.Identifier)...)
	}
	return columns
}

// sampleOf returns the columns to analyse for the subjects in a table of the store, or nil for any other table. rough is
// true if a small sample suffices.
func sampleOf(table string, subjects []string) (columns []string, rough bool) {
	tables := inventory.Tables()
	i := slices.IndexFunc(tables, func(t inventory.Table) bool { return t.Name == table })
	if i < 0 {
		return nil, false
	}
	for op := range byOperation(subjects) {
		columns = append(columns, sampledColumns(tables[i], op)...)
	}
	slices.Sort(columns)
	columns = slices.Compact(columns)
	return columns, columns != nil && len(columns) == len(tables[i].Columns.Of(contents...))
}

// listTablesSQL stores the due tables of the erasures $1: the tables $3 of schema $2, which has the store's tables $4,
// and those of the cleaned projections. Of the log, only the table partitions that have lost events are due. Parents come
// first, because their analysis can overwrite that of their table partitions.
var listTablesSQL = `
WITH own AS MATERIALIZED (SELECT * FROM {schema}.erasures WHERE subject = ANY ($1)),
store AS MATERIALIZED (
  SELECT c.oid, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $2::name AND c.relname = ANY ($4::name[])),
roots(oid) AS (
  SELECT coalesce(pg_partition_root(m.oid)::oid, m.oid) FROM (` + versions.CleanedTablesSQL(`EXISTS (
    SELECT FROM own e WHERE v.consumer = ANY (e.projections || e.readers) OR `+control.IsRemovalSQL+`
        OR NOT `+control.IsDeletionSQL+` AND (e.checked_tags IS NULL AND e.completed_at IS NOT NULL OR v.on_erasure = '`+versions.EraseByCallback+`'))`) + `) m
  EXCEPT SELECT oid FROM store
  UNION SELECT oid FROM store WHERE relname = ANY ($3::name[])),
untouched AS (
  SELECT 'events_' || r.first_position FROM {schema}.ranges r
  EXCEPT SELECT 'events_' || r.first_position FROM own e, {schema}.ranges r,
                LATERAL (SELECT position FROM {schema}.deleted_events WHERE stream_id = ` + control.DeletedStreamSQL + ` OFFSET 0) d
          WHERE d.position >= r.first_position AND d.position < r.next_position)
UPDATE {schema}.erasures SET statistics_kept = '{}', statistics_due = ARRAY(
    WITH RECURSIVE tree(oid) AS (TABLE roots UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
    SELECT format('%I.%I', n.nspname, c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.oid = ANY (ARRAY(TABLE tree)) AND c.relkind IN ('r', 'p') AND NOT (n.nspname = $2::name AND c.relname::text IN (TABLE untouched))
     ORDER BY c.relkind, c.oid)
 WHERE subject = ANY ($1)`

// listTables makes the statistics of erasures due. Their rows must be clean when tx commits. The trigger erase_results
// thereby removes the large unencrypted results that name their subjects.
func (e *Erasures) listTables(ctx context.Context, tx pgx.Tx, subjects []string) error {
	for op, subjects := range byOperation(subjects) {
		var due, all []string
		for _, t := range inventory.Tables() {
			all = append(all, t.Name)
			if len(sampledColumns(t, op)) > 0 {
				due = append(due, t.Name)
			}
		}
		if _, err := tx.Exec(ctx, e.sql(listTablesSQL), subjects, e.schema, due, all); err != nil {
			return err
		}
	}
	return nil
}
