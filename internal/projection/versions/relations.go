package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/privileges"
)

// ListRelations returns the SQL views of the named projections, and the tables of all their builds.
func ListRelations(ctx context.Context, db pgsql.DB, store string, names []string) ([]privileges.Relation, error) {
	builds, err := List(ctx, db, store, names...)
	if err != nil {
		return nil, err
	}
	var projections, schemas, tables []string
	for _, b := range builds {
		switch {
		case !b.hasStorage():
			continue
		case b.IsView():
			schemas = append(schemas, b.Home)
			tables = append(tables, b.Storage())
		default:
			schemas = append(schemas, b.Storage())
			tables = append(tables, "")
		}
		projections = append(projections, b.Name)
	}
	rows, _ := db.Query(ctx, pgsql.Expand(buildRelationsSQL, store), projections, schemas, tables)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[privileges.Relation])
}

// In buildRelationsSQL, an empty name stands for all tables of the schema.
const buildRelationsSQL = `
SELECT b.projection, c.oid
  FROM unnest($1::text[], $2::text[], $3::text[]) b (projection, namespace, relation)
  JOIN pg_namespace n ON n.nspname = b.namespace::name
  JOIN pg_class c ON c.relnamespace = n.oid AND c.relkind IN ('r', 'p') AND b.relation::name IN ('', c.relname)
UNION ALL
SELECT s.consumer, s.reader::oid FROM {schema}.sql_views() s WHERE s.consumer = ANY ($1::text[])`
