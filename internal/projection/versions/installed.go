package versions

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// Installed is a version, as far as the schema of an earlier release can also describe it.
type Installed struct {
	// Build has only its Ref, Role, Fingerprint, Tables and Fields.
	Build
	// Sources lists what its handlers were seen to read. It is nil unless a release before 1.0 has installed it.
	Sources []string
}

// ListInstalled returns the versions of all projections, by name.
func ListInstalled(ctx context.Context, db pgsql.DB, store string) (map[string][]Installed, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT consumer, version, coalesce(v.role, 'active'), c.fingerprint, v.tables, v.fields,
       CASE WHEN c.created_at < coalesce((SELECT min(m.applied_at) FROM {schema}.migrations m WHERE m.version >= 71), 'infinity') THEN v.sources END
  FROM {schema}.consumers c LEFT JOIN {schema}.projection_versions v USING (consumer, version)
 WHERE version > 0 AND `+registry.KindSQL("c.kind", registry.Kind.IsProjection)+` ORDER BY consumer, version`, store))
	all, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (v Installed, err error) {
		v.Store = store
		err = row.Scan(&v.Name, &v.Version, &v.Role, &v.Fingerprint, &v.Tables, &v.Fields, &v.Sources)
		return v, err
	})
	byName := map[string][]Installed{}
	for _, v := range all {
		byName[v.Name] = append(byName[v.Name], v)
	}
	return byName, err
}
