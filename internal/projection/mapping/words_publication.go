package mapping

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// CheckPublications returns an error if t could not be written once it has inherited the replica identity and the
// publications of another version's table. From PostgreSQL 18 on, a full identity includes generated columns, and the
// server refuses updates unless they are published. A subscriber, in turn, cannot receive a column that it generates.
func (t *Table) CheckPublications(ctx context.Context, tx pgx.Tx, schema, table string) error {
	if len(t.searched) == 0 {
		return nil
	}
	var publication string
	if err := tx.QueryRow(ctx, withoutGeneratedSQL, schema, table).Scan(&publication); err != nil || publication == "" {
		return err
	}
	return fmt.Errorf("field Search: table %s has REPLICA IDENTITY FULL, and publication %s omits generated columns, so PostgreSQL would refuse "+
		"the writes of the new version: run ALTER TABLE %s REPLICA IDENTITY DEFAULT; or, to keep the full identity, run "+
		"ALTER PUBLICATION %[2]s SET (publish_generated_columns = stored), and make each generated column of that publication a plain one "+
		"at each subscriber, as with ALTER TABLE %[4]s ALTER %[5]s DROP EXPRESSION",
		table, publication, pgsql.Quote(schema, table), t.Quoted, control.SearchColumn)
}

// withoutGeneratedSQL names a publication that omits the generated columns of table $1.$2, if that has a full replica
// identity. Earlier servers lack pubgencols.
const withoutGeneratedSQL = `
SELECT coalesce(min(quote_ident(p.pubname)), '')
  FROM pg_publication p
  JOIN pg_publication_tables t USING (pubname)
  JOIN pg_namespace n ON n.nspname = t.schemaname
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
 WHERE t.schemaname = $1 AND t.tablename = $2 AND c.relreplident = 'f'
   AND (p.pubupdate OR p.pubdelete) AND to_jsonb(p) ->> 'pubgencols' = 'n'`
