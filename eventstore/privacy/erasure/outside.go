package erasure

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/ops/finding"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
)

// outsideSQL lists the copies of read models that PostgreSQL maintains outside Daybook: materialized views, including
// those over other views, and tables published for logical replication. The id of a materialized view changes when a
// refresh replaces its file.
//
// Subscribers miss an erasure if it swaps the table, or if the publication omits updates or deletes. Rebuilding a
// projection.View does not swap its table, but changes the rows in place.
const outsideSQL = `
WITH RECURSIVE selected(view, relation) AS (
    SELECT oid, oid FROM pg_class WHERE relkind = 'm' AND relispopulated
  UNION
    SELECT s.view, d.refobjid FROM selected s JOIN pg_rewrite r ON r.ev_class = s.relation
      JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass),
models AS NOT MATERIALIZED (
  SELECT c.oid, n.nspname, c.relname, v.consumer, v.tables IS NOT NULL AND v.on_erasure <> 'callback' AS swapped
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    JOIN {schema}.projection_versions v ON v.consumer || '_v' || v.version IN (c.relname::text COLLATE "C", n.nspname::text COLLATE "C")
      OR ('"' || n.nspname || '"."' || c.relname || '"') COLLATE "C" = ANY (v.claimed)),
views AS (SELECT DISTINCT s.view FROM selected s JOIN models m ON m.oid = s.relation),
outside(id, name, consumer, missed) AS MATERIALIZED (
    SELECT concat('view ', pg_relation_filenode(view)) COLLATE "default", view::regclass::text COLLATE "default", NULL, true FROM views
  UNION ALL
    SELECT concat('table ', m.consumer, ' ', m.relname) COLLATE "default", min(format('%I.%I', m.nspname, m.relname)) COLLATE "default", m.consumer,
           bool_or(m.swapped OR NOT (p.pubupdate AND p.pubdelete))
      FROM pg_publication p JOIN pg_publication_tables t USING (pubname) JOIN models m ON (m.nspname, m.relname) = (t.schemaname, t.tablename)
     WHERE m.relname <> '` + versions.WindowClock + `' GROUP BY m.consumer, m.relname)`

// holdsCopiesSQL is true if the copy o, a row of outsideSQL, may hold personal values when erasure e completes.
const holdsCopiesSQL = `e.events > 0 AND o.missed AND (o.consumer IS NULL OR o.consumer = ANY (e.projections || e.readers))`

// stillHoldsCopiesSQL is like holdsCopiesSQL, for an erasure that has already completed.
const stillHoldsCopiesSQL = `coalesce(o.id = ANY (e.outside), ` + holdsCopiesSQL + `)`

// outsideCopy is a materialized view or a published table.
type outsideCopy struct {
	Name   string
	IsView bool
}

func (c outsideCopy) finding() finding.Finding {
	f := finding.Finding{Code: "erasure-unchecked", Subject: c.Name}
	if c.IsView {
		f.Cause = fmt.Sprintf("materialized view %s holds a copy of a read model from before an erasure", c.Name)
		f.Remedy = "refresh it without CONCURRENTLY, after any materialized view that it selects from"
	} else {
		f.Cause = fmt.Sprintf("table %s is in a publication, whose subscribers keep the rows that an erasure has replaced", c.Name)
		f.Remedy = "at each subscriber, empty the table and copy it again with a new subscription, then accept this finding; " +
			"subscribers follow Projection.OnForget if updates and deletes are published"
	}
	return f
}

// refreshingViews returns the materialized views that are being refreshed. An erasure waits for them, because a running
// refresh may have read the old values, but would look like a refresh after the erasure.
func (e *Erasures) refreshingViews(ctx context.Context, db pgsql.DB) ([]string, error) {
	rows, _ := db.Query(ctx, e.sql(outsideSQL+`
SELECT view::regclass::text FROM views JOIN pg_locks l ON l.relation = view JOIN pg_database d ON d.oid = l.database
 WHERE d.datname = current_database() AND l.mode = 'AccessExclusiveLock' ORDER BY 1`))
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
