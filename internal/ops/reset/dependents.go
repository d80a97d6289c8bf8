package reset

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// laterIndexes are the store's indexes that `daybook migrate` builds on request.
var laterIndexes = []string{"events_replacing", "events_by_type", "events_by_category", "events_by_correlation", "outbox_by_correlation"}

// findDependents describes the team's objects that a reset would drop or change.
func findDependents(ctx context.Context, tx pgx.Tx, own ownObjects, builds []versions.Build) ([]string, error) {
	catalogs, oids := own.addresses()
	var found []string
	attached := slices.Concat(createdNames("INDEX|TRIGGER"), laterIndexes)
	if err := tx.QueryRow(ctx, reachedSQL+dependentsSQL, catalogs, oids, own.store, attached, own.storeTables()).Scan(&found); err != nil {
		return nil, err
	}
	for _, b := range builds {
		if !versions.Replaceable(b) {
			continue
		}
		inSchema, err := b.ForeignObjects(ctx, tx)
		if err != nil {
			return nil, err
		}
		var byHand []string
		if err := tx.QueryRow(ctx, pgsql.Expand(byHandSQL, b.Store), b.Home, b.Storage(), b.IsView()).Scan(&byHand); err != nil {
			return nil, err
		}
		found = slices.Concat(found, inSchema, byHand)
	}
	return slices.Compact(slices.Sorted(slices.Values(found))), nil
}

func (o ownObjects) storeTables() (oids []uint32) {
	for _, object := range o.objects {
		if object.InStore && object.Kind == "TABLE" {
			oids = append(oids, object.OID)
		}
	}
	return oids
}

// dependentsSQL selects what depends on the reached objects without being a part of them. It also selects the parts that
// Daybook has not made: publications and statistics, and the indexes, triggers, rules and policies of the store's tables $5.
// $4 names Daybook's indexes and triggers. Its triggers on a table that a handler has claimed go with their function.
const dependentsSQL = `,
foreign_objects(classid, objid, objsubid) AS (
  SELECT d.classid, d.objid, d.objsubid FROM reached r JOIN pg_depend d ON d.refclassid = r.classid AND d.refobjid = r.objid
   WHERE d.deptype = 'n' AND (d.classid, d.objid) NOT IN (TABLE reached)
     AND (d.classid, d.objid) NOT IN (SELECT g.tableoid, g.oid FROM pg_trigger g WHERE starts_with(g.tgname, 'daybook_'))
  UNION SELECT *, 0 FROM reached WHERE classid IN ('pg_publication_rel'::regclass, 'pg_publication_namespace'::regclass)
  UNION SELECT s.tableoid, s.oid, 0 FROM pg_statistic_ext s WHERE s.stxrelid = ANY ($5::oid[])
  UNION SELECT w.tableoid, w.oid, 0 FROM pg_rewrite w WHERE w.ev_class = ANY ($5::oid[])
  UNION SELECT p.tableoid, p.oid, 0 FROM pg_policy p WHERE p.polrelid = ANY ($5::oid[]) AND NOT starts_with(p.polname, 'daybook_')
  UNION SELECT c.tableoid, c.oid, 0 FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
         WHERE i.indrelid = ANY ($5::oid[]) AND c.relname <> ALL ($4::name[]) AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conindid = c.oid AND k.conrelid = i.indrelid)
  UNION SELECT g.tableoid, g.oid, 0 FROM pg_trigger g JOIN pg_class c ON c.oid = g.tgrelid
         WHERE NOT g.tgisinternal AND g.tgparentid = 0 AND (g.tableoid, g.oid) IN (TABLE reached)
           AND (c.relkind = 'v' OR c.relnamespace = to_regnamespace(quote_ident($3)) AND coalesce(pg_partition_root(c.oid), c.oid) = ANY ($5::oid[]))
           AND ('pg_proc'::regclass::oid, g.tgfoid) NOT IN (TABLE reached))
SELECT ARRAY(SELECT regexp_replace(pg_describe_object(classid, objid, objsubid), '^rule _RETURN on ', '') FROM foreign_objects)`

// byHandSQL selects what was attached to the tables of a build by hand, and would follow a switch. $1 and $2 are its Home
// and Storage. $3 is true for a view.
const byHandSQL = `
SELECT ARRAY(
  SELECT found.description FROM pg_class t JOIN pg_namespace n ON n.oid = t.relnamespace, LATERAL (
           SELECT pg_describe_object('pg_class'::regclass, i.indexrelid, 0) FROM pg_index i
            WHERE i.indrelid = t.oid AND NOT i.indisprimary AND obj_description(i.indexrelid, 'pg_class') IS DISTINCT FROM 'daybook'
           UNION ALL
           SELECT format('%s %s on table %s', a.kind, a.name, t.oid::regclass)
             FROM {schema}.spellings(t.oid, $2, t.oid, $2) spellings, {schema}.compared(t.oid, $2, t.oid, $2, spellings) a
            WHERE a.kind IN ('constraint', 'trigger', 'rule', 'policy') AND NOT a.original AND NOT starts_with(a.name, 'daybook_')
              AND a.definition <> ALL ({schema}.recalled(t.oid, $2, 'declared', spellings))) found(description)
   WHERE t.relkind IN ('r', 'p') AND NOT t.relispartition AND CASE WHEN $3 THEN n.nspname = $1 AND t.relname = $2::text::name ELSE n.nspname = $2::text::name END)`
