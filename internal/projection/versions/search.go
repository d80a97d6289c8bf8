package versions

import (
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// SearchIndexesSQL selects the GIN indexes on the words and lists of all versions and shadows of views, including invalid
// ones. A copy that REINDEX has left lacks the comment of its original. The columns are
// consumer, indrelid, indexrelid, indisvalid, relname, relowner and relfilenode.
var SearchIndexesSQL = `
SELECT v.consumer, i.indrelid, i.indexrelid, i.indisvalid, x.relname, x.relowner, x.relfilenode
  FROM {schema}.projection_versions v JOIN pg_namespace n ON n.nspname = v.home::name
  JOIN pg_class t ON t.relnamespace = n.oid
   AND t.relname = concat(v.consumer, '_v', ` + registry.NumberSQL("v.version") + `, CASE WHEN v.version < 0 THEN '$next' END)::name
  JOIN pg_index i ON i.indrelid = t.oid
  JOIN pg_class x ON x.oid = i.indexrelid JOIN pg_am m ON m.oid = x.relam AND m.amname = 'gin'
 WHERE EXISTS (SELECT FROM pg_attribute a
                WHERE a.attrelid = t.oid AND a.attnum = ANY (i.indkey) AND a.attname = '` + control.SearchColumn + `' AND a.attgenerated <> '')
    OR EXISTS (SELECT FROM pg_index o WHERE o.indrelid = t.oid AND o.indkey = i.indkey AND o.indclass = i.indclass
                  AND obj_description(o.indexrelid, 'pg_class') = 'daybook')`
