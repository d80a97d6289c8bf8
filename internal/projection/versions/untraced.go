package versions

import "github.com/daybook-go/daybook/internal/base/control"

// A build is untraced if it may hold copies whose source is unknown, or which a rebuild would not make again. An erasure
// names such a build, but that is no reason to rebuild it or wait for it, because the copies may not exist. The SQL in
// this file uses the aliases of buildsWithDefinitionSQL, and e for the erasure.

// UntracedSource is a placeholder in the list of projections that a handler reads. It means that stored data was read by
// code that a rebuild does not run: a unit of work, or the OnFire callback of a window.
const UntracedSource = "(untraced data)"

const (
	readsUntracedSQL  = `'` + UntracedSource + `' = ANY (v.sources)`
	untracedWindowSQL = `(v.fields <> '{}' AND ` + readsUntracedSQL + `) IS TRUE`
)

// onlyUntracedSQL is true if being untraced is the only reason that e can have to name a build. The erasure of a subject
// already names all handlers that it has not cleaned.
var onlyUntracedSQL = `CASE WHEN v.fields <> '{}'
  THEN ` + readsUntracedSQL + ` AND NOT (v.consumer = ANY (e.projections) AND (d.on_erasure = '` + EraseExceptEffects + `'
         OR ` + control.IsDeletionSQL + ` AND NOT (` + purgedSQL + ` OR ` + rebuildableSQL + `)))
  ELSE ` + control.IsDeletionSQL + ` AND (v.consumer <> ALL (e.projections || e.readers)
         OR ` + readsUntracedSQL + ` AND ` + rebuildableSQL + ` AND d.on_erasure <> '` + EraseExceptEffects + `') END`

// untracedSQL is the part of [MarkUnchecked] for untraced builds.
var untracedSQL = `
SELECT v.consumer, v.version, e.subject FROM {schema}.erasures e, ` + buildsWithDefinitionSQL + `
 WHERE e.subject = ANY ($1::text[]) AND e.events > 0 AND v.prepared AND v.version > 0
   AND c.fingerprint = '` + Handlers + `' AND d.on_erasure <> '` + EraseNothing + `' AND ` + onlyUntracedSQL + `
   AND (` + untracedWindowSQL + ` OR ` + readsUntracedSQL + ` AND (d.writes_outside OR NOT ` + purgedSQL + `))`

// IsUntracedSQL is true if the completed erasure e has left the mark m only because its build is untraced.
var IsUntracedSQL = `EXISTS (SELECT FROM ` + buildsWithDefinitionSQL + `
  WHERE v.consumer = m.consumer AND v.version = m.version AND ` + onlyUntracedSQL + `)`
