package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The deletion of a stream is an erasure whose subject starts with [control.DeletionPrefix]. Only a rebuild cleans a
// projection after it, because OnForget expects a person. A build that cannot be rebuilt does not hold up the deletion,
// but is marked as unchecked.

// StreamSource is a placeholder in the list of projections that a handler reads. It means that the handler reads
// aggregates or events of the category.
func StreamSource(category string) string { return "(" + category + " streams)" }

// SawDeletedSQL is true if build v, whose row in consumers is c, may have applied an event that deletion e has removed.
// A route may have changed the type of the messages that a build reads from a topic.
var SawDeletedSQL = `EXISTS (SELECT FROM ` + eventlog.DeletedSQL + ` x WHERE x.stream_id = ` + control.DeletedStreamSQL + `
   AND (coalesce(v.types, '{}') = '{}' OR x.types && v.types OR ` + registry.ReadsTopicSQL("c.source") + `))`

// purgedSQL is true if e removes a tenant, and [PurgeTenant] finds all its rows in the tables of a build.
const purgedSQL = `(` + control.IsRemovalSQL + ` AND (starts_with(c.fingerprint, '` + control.PerTenantView + `') OR d.tables <> '{}' AND NOT EXISTS (
    SELECT FROM pg_class t WHERE t.relnamespace = to_regnamespace(quote_ident(d.consumer || '_v' || d.version)) AND t.relkind IN ('r', 'p')
       AND NOT starts_with(t.relname, '_') AND NOT EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = t.oid AND a.attname = 'tenant')))) IS TRUE`

// rebuildableSQL is true if deletion e needs a rebuild of a build, and the rebuild replaces all its rows. A topic may no
// longer have the other streams' messages. It uses the aliases of buildsWithDefinitionSQL.
var rebuildableSQL = `(NOT ` + purgedSQL + ` AND NOT ` + registry.ReadsTopicSQL("c.source") + ` AND (c.fingerprint <> '` + Handlers + `' OR v.fields <> '{}'
   OR v.tables <> '{}' AND c.kind <> 'inline' AND NOT d.writes_outside)) IS TRUE`

// MarkDeletion marks the builds that may have applied the events of deleted streams, and that can be rebuilt.
func MarkDeletion(ctx context.Context, tx pgx.Tx, store string, subjects []string) error {
	return insertMarks(ctx, tx, store, `
SELECT v.consumer, v.version, e.subject FROM {schema}.erasures e, `+buildsWithDefinitionSQL+`
 WHERE e.subject = ANY ($1::text[]) AND v.prepared AND `+rebuildableSQL+` AND `+SawDeletedSQL, subjects)
}

// uncheckedByDeletionSQL is the part of [MarkUnchecked] for deletions.
var uncheckedByDeletionSQL = `
SELECT c.consumer, c.version, e.subject FROM {schema}.erasures e JOIN {schema}.consumers c ON c.consumer = ANY (e.projections || e.readers)
  LEFT JOIN {schema}.projection_versions v USING (consumer, version)
  LEFT JOIN {schema}.projection_versions d ON d.consumer = v.consumer AND d.version = ` + registry.NumberSQL("v.version") + `
 WHERE e.subject = ANY ($1::text[]) AND ` + control.IsDeletionSQL + ` AND c.version > 0
   AND (v.consumer IS NULL OR NOT (` + purgedSQL + ` OR ` + rebuildableSQL + `) OR d.writes_outside OR d.on_erasure = '` + EraseExceptEffects + `')`
