package erasure

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// windowKind is the kind that uncheckedSQL gives a projection of package window.
const windowKind registry.Kind = "window"

// uncheckedSQL lists the consumers that completed erasures could not check, here or before their tenant arrived.
var uncheckedSQL = `
  FROM (SELECT m.subject, consumer, version, CASE WHEN v.fields <> '{}' THEN 'window' WHEN v.consumer IS NOT NULL THEN 'projection' ELSE c.kind END AS kind
          FROM {schema}.projection_erasures m JOIN {schema}.consumers c USING (consumer, version) LEFT JOIN {schema}.projection_versions v USING (consumer, version)
        UNION ALL
        SELECT e.subject, substring(id FROM ' (.*)'), 1, split_part(id, ' ', 1) FROM {schema}.erasures e, LATERAL (` + versions.CarriedSQL + `) carried) m
  JOIN {schema}.erasures e USING (subject),
       LATERAL (SELECT CASE WHEN ` + control.IsRemovalSQL + ` THEN 'tenant' WHEN ` + control.IsDeletionSQL + ` THEN 'stream' ELSE '' END AS deletion,
                       ` + versions.IsUntracedSQL + ` AS untraced) k
 WHERE e.completed_at IS NOT NULL`

// uncheckedFinding returns the finding for a consumer that may hold copies of erased data.
func uncheckedFinding(kind registry.Kind, ref registry.Ref, deletion string, untraced bool) finding.Finding {
	if kind == versions.MirrorKind {
		return retiredMirrorFinding(ref.Name, deletion != "")
	}
	if untraced {
		return untracedFinding(kind, ref, deletion)
	}
	if deletion != "" {
		return deletionFinding(kind, ref, deletion)
	}
	f := finding.Finding{Code: "erasure-unchecked", Subject: ref.Name}
	switch kind {
	case registry.Inbox:
		f.Cause = fmt.Sprintf("erasures do not reach the tables that the handler of inbox %q writes", ref.Name)
		f.Remedy = "delete the subject's values there"
	case registry.Relay:
		f.Cause = "erasures do not reach untagged values in published messages"
		f.Remedy = "have the subscribers delete them; the outbox and the broker keep them until their retention ends"
	case windowKind:
		f.Cause = fmt.Sprintf("erasures do not reach the data that OnFire of window %s has written", ref)
		f.Remedy = "delete the subject's values there"
	case registry.Projection:
		f.Cause = fmt.Sprintf("the handlers of projection %s may have stored personal values that an erasure cannot trace", ref)
		f.Remedy = "deploy it with Projection.OnForget, which is also called for earlier erasures, and may do nothing if it stores no personal values"
	default:
		f.Cause = fmt.Sprintf("consumer %q has copied a personal value to an untagged field of a saga state or command", ref.Name)
		f.Remedy = "tag the field that its worker's log names; the copies remain until their instances and commands are deleted"
	}
	return f
}

// untracedFinding returns the finding for a projection or window that is not known to have read the erased data.
func untracedFinding(kind registry.Kind, ref registry.Ref, deletion string) finding.Finding {
	f := uncheckedFinding(kind, ref, deletion, false)
	f.Guess = true
	f.Suspicion = true
	if kind == registry.Projection {
		f.Cause = fmt.Sprintf("projection %s may hold data of a deleted %s, because its handlers read in a unit of work, "+
			"or can run under a role that may not record their reads", ref, deletion)
		f.Remedy = "delete any such data there, then accept this finding; read with Repository.Load, and give every role the rights of `daybook grants`"
	}
	return f
}

func incompleteFinding(detail string) finding.Finding {
	return finding.Finding{
		Code: "erasure-incomplete", Cause: "personal values remain after an erasure: " + detail,
		Remedy: "see `daybook erasure list`; events cannot be changed, so only `daybook stream delete` removes them",
	}
}

// addUnchecked fills in Status.Unchecked for the completed erasures of page.
func (e *Erasures) addUnchecked(ctx context.Context, page []Status) error {
	bySubject, subjects := map[string]*Status{}, []string{}
	for i, s := range page {
		if s.Complete() {
			bySubject[s.key()], subjects = &page[i], append(subjects, s.key())
		}
	}
	if len(subjects) == 0 {
		return nil
	}
	err := e.addRemains(ctx, subjects, bySubject, uncheckedConsumers, idleCallbacks, staleViews, keptTables, outsideCopies)
	if err == nil && slices.ContainsFunc(page, Status.hasDeletedTenant) {
		var left []finding.Finding
		left, err = e.nullTenantFindings(ctx)
		for _, s := range bySubject {
			if s.hasDeletedTenant() {
				s.unchecked = append(s.unchecked, left...)
			}
		}
	}
	for _, s := range bySubject {
		for _, f := range s.unchecked {
			s.Unchecked = append(s.Unchecked, f.Cause+": "+f.Remedy)
		}
	}
	return err
}

func (s Status) hasDeletedTenant() bool { return s.Complete() && s.DeleteTenant && !s.Moved }

// nullTenantFindings reports the rows that may belong to a deleted tenant, but do not name it.
func (e *Erasures) nullTenantFindings(ctx context.Context) (found []finding.Finding, _ error) {
	tables, err := versions.TablesWithNullTenant(ctx, pgsql.Maintenance(e.pool), e.schema)
	for _, table := range tables {
		found = append(found, finding.Finding{
			Code: "deletion-unchecked", Subject: table,
			Cause:  fmt.Sprintf("table %s has rows whose tenant is NULL, which may hold data of a deleted tenant", table),
			Remedy: "make the handlers fill that column, and rebuild the projection; or delete those rows",
		})
	}
	return found, err
}

// Findings summarizes Status.NotErased and Status.Unchecked over all completed erasures, without naming any subject. An
// App includes the result in its findings.
func (e *Erasures) Findings(ctx context.Context) ([]finding.Finding, error) {
	if err := e.check(); err != nil {
		return nil, e.wrapError(err)
	}
	var found []finding.Finding
	err := e.sources.Try(ctx, e.pool, func() (err error) {
		found, err = e.findings(ctx)
		return err
	})
	return found, e.wrapError(err)
}

func (e *Erasures) findings(ctx context.Context) (found []finding.Finding, err error) {
	var completed, withCleartext, tenants int
	if err := pgsql.Maintenance(e.pool).QueryRow(ctx, e.sql(`
SELECT count(*), count(*) FILTER (WHERE unencrypted > 0 OR not_erased <> '{}' AND NOT `+control.IsDeletionSQL+`),
       count(*) FILTER (WHERE starts_with(subject, $1))
  FROM {schema}.erasures e WHERE completed_at IS NOT NULL`), Request{DeleteTenant: true}.key()).Scan(&completed, &withCleartext, &tenants); err != nil || completed == 0 {
		return nil, err
	}
	if tenants > 0 {
		found, err = e.nullTenantFindings(ctx)
	}
	if err != nil {
		return nil, err
	}
	if found, err = e.appendRemains(ctx, found, staleViews, idleCallbacks, keptTables, outsideCopies); err != nil {
		return nil, err
	}
	if withCleartext > 0 {
		found = append(found, incompleteFinding(fmt.Sprintf("they were stored without encryption (subjects: %d)", withCleartext)))
	}
	return e.appendRemains(ctx, found, uncheckedConsumers)
}

var uncheckedConsumers = remains{
	ofSubjectsSQL: "SELECT DISTINCT subject, m.kind, consumer, " + registry.NumberSQL("version") + ", k.deletion, k.untraced" + uncheckedSQL +
		" AND subject = ANY ($1) ORDER BY 2, 3, 4",
	summarySQL: "SELECT m.kind, consumer, max(" + registry.NumberSQL("version") + "), k.deletion, bool_and(k.untraced)" + uncheckedSQL +
		" GROUP BY 1, 2, 4 ORDER BY 1, 2, 4",
	newPlace: func() place { return new(uncheckedConsumer) },
}

// uncheckedConsumer is a row of uncheckedSQL.
type uncheckedConsumer struct {
	kind     registry.Kind
	ref      registry.Ref
	deletion string
	untraced bool
}

func (c *uncheckedConsumer) targets() []any {
	return []any{&c.kind, &c.ref.Name, &c.ref.Version, &c.deletion, &c.untraced}
}

func (c *uncheckedConsumer) finding() finding.Finding {
	return uncheckedFinding(c.kind, c.ref, c.deletion, c.untraced)
}

// outsideSQL lists the copies of read models that PostgreSQL maintains outside Daybook: materialized views, including
// those over other views, and tables published for logical replication. The id of a materialized view changes when a
// refresh replaces its file.
//
// Subscribers miss an erasure if it swaps the table, or if the publication omits updates or deletes. Rebuilding a
// projection.View does not swap its table, but changes the rows in place.
var outsideSQL = `
WITH RECURSIVE selected(view, relation) AS (
    SELECT oid, oid FROM pg_class WHERE relkind = 'm' AND relispopulated
  UNION
    SELECT s.view, d.refobjid FROM selected s JOIN pg_rewrite r ON r.ev_class = s.relation
      JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refclassid = 'pg_class'::regclass),
models AS NOT MATERIALIZED (
  SELECT c.oid, n.nspname, c.relname, v.consumer, v.tables IS NOT NULL AND v.on_erasure <> 'callback' AS swapped,
         v.on_erasure <> '` + versions.EraseNothing + `' AS personal
    FROM ` + versions.ModelTablesSQL + `),
cleaned AS (
    SELECT oid, personal FROM models
  UNION ALL -- the tables that an OnForget has written; an older schema lacks the column
    SELECT ` + versions.TableNamedSQL("t") + `, true
      FROM {schema}.projection_versions v, jsonb_array_elements_text(nullif(to_jsonb(v) -> 'forgets_in', 'null')) t),
views AS (SELECT s.view, bool_or(m.personal) AS personal FROM selected s JOIN cleaned m ON m.oid = s.relation GROUP BY 1),
outside(id, name, consumer, missed, personal) AS MATERIALIZED (
    SELECT concat('view ', (SELECT relfilenode FROM pg_class WHERE oid = view)) COLLATE "default", view::regclass::text COLLATE "default", NULL, true, personal FROM views
  UNION ALL
    SELECT concat('table ', m.consumer, ' ', m.relname) COLLATE "default", min(format('%I.%I', m.nspname, m.relname)) COLLATE "default", m.consumer,
           bool_or(m.swapped OR NOT (p.pubupdate AND p.pubdelete)), bool_or(m.personal)
      FROM pg_publication p JOIN pg_publication_tables t USING (pubname) JOIN models m ON (m.nspname, m.relname) = (t.schemaname, t.tablename)
     WHERE m.relname <> '` + versions.WindowClock + `' GROUP BY m.consumer, m.relname)`

// holdsCopiesSQL is true if the copy o, a row of outsideSQL, may hold personal values when erasure e completes.
const holdsCopiesSQL = `e.events > 0 AND o.missed AND (o.personal OR ` + control.IsDeletionSQL + `)
   AND (o.consumer IS NULL OR o.consumer = ANY (e.projections || e.readers))`

// stillHoldsCopiesSQL is like holdsCopiesSQL, for an erasure that has already completed.
const stillHoldsCopiesSQL = `coalesce(o.id = ANY (e.outside), ` + holdsCopiesSQL + `)`

var outsideCopies = remains{
	ofSubjectsSQL: outsideSQL + `
SELECT subject, o.name, o.consumer IS NULL FROM {schema}.erasures e, outside o WHERE subject = ANY ($1) AND ` + stillHoldsCopiesSQL + ` ORDER BY 2`,
	summarySQL: outsideSQL + `
SELECT o.name, o.consumer IS NULL FROM outside o
 WHERE EXISTS (SELECT FROM {schema}.erasures e WHERE e.completed_at IS NOT NULL AND ` + stillHoldsCopiesSQL + `) ORDER BY 1`,
	newPlace: func() place { return new(outsideCopy) },
}

// outsideCopy is a materialized view or a published table.
type outsideCopy struct {
	Name   string
	IsView bool
}

func (c *outsideCopy) targets() []any { return []any{&c.Name, &c.IsView} }

func (c *outsideCopy) finding() finding.Finding {
	f := finding.Finding{Code: "erasure-unchecked", Subject: c.Name}
	if c.IsView {
		f.Cause = fmt.Sprintf("materialized view %s holds a copy of a read model from before an erasure", c.Name)
		f.Remedy = "refresh it without CONCURRENTLY, after any materialized view that it selects from, and then analyse it"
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
