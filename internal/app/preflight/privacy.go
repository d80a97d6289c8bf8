package preflight

import (
	"context"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/readmodel/versions"
)

// checkKMS refuses personal fields without a source of keys. A start fails on that when it opens the keys.
func checkKMS(_ context.Context, in input, _ *outcome) error {
	if in.Program.NeedsKeys && in.Privacy.KMS == nil && os.Getenv(privacy.KeysetEnv) == "" {
		return fmt.Errorf("%w: set Config.Privacy.KMS or %s", privacy.ErrNoKeys, privacy.KeysetEnv)
	}
	return nil
}

// lostTagFindings reports the fields that another release encrypts and this one does not.
func lostTagFindings(ctx context.Context, in input) ([]Finding, error) {
	if in.refused { // the check of stored data names them, unless this is a rollback
		return nil, nil
	}
	scopes, err := in.Shapes().Scopes()
	if err != nil {
		return nil, err
	}
	return in.Shapes().Records(in.Pool).LostTags(ctx, scopes...)
}

// erasureFindings reports personal data that remains after an erasure, and read models in which all forgotten subjects
// share one key.
func erasureFindings(ctx context.Context, in input) ([]Finding, error) {
	found, err := erasure.New(in.Pool, in.Schema).Findings(ctx)
	if err != nil || !in.Program.NeedsKeys {
		return found, err
	}
	type key struct {
		Projection, Table, Column string
		ByHandlers                bool
		Forgotten                 int // the number of completed erasures that affected the projection
	}
	rows, _ := in.Pool.Query(ctx, pgsql.Expand(textKeysSQL, in.Schema))
	keys, err := pgx.CollectRows(rows, pgx.RowToStructByPos[key])
	for i, reported := 0, ""; i < len(keys) && err == nil; i++ {
		k, shared := keys[i], false
		if k.Projection != reported {
			err = in.Pool.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+k.Table+" WHERE "+pgsql.Quote(k.Column)+" = $1)", privacy.Erased).Scan(&shared)
		}
		if shared && k.ByHandlers { // not shared if the handlers insert a row per subject, adding a suffix on a collision
			err = in.Pool.QueryRow(ctx, fmt.Sprintf("SELECT count(*) < $2 AND bool_and(%[2]s::text = $1) IS TRUE FROM %[1]s WHERE starts_with(%[2]s::text, $1)",
				k.Table, pgsql.Quote(k.Column)), privacy.Erased, k.Forgotten).Scan(&shared)
		}
		if shared {
			reported, found = k.Projection, append(found, Finding{
				Code: "erased-key-shared", Subject: k.Projection,
				Cause:  fmt.Sprintf("the key %s of %s is personal, so the events of all forgotten subjects address the row %q", k.Column, k.Table, privacy.Erased),
				Remedy: `tag the field privacy:"personal,unique", and rebuild the projection`,
			})
		}
	}
	return found, err
}

// textKeysSQL lists the unique indexes of active read models that have exactly one text column. It returns no rows
// until a subject has been forgotten.
var textKeysSQL = `
SELECT v.consumer, c.oid::regclass::text, min(a.attname::text),
       bool_and(coalesce(v.fields, '{}') = '{}' AND c.relname::text COLLATE "C" <> v.consumer || '_v' || v.version),
       ` + versions.AppliedErasuresSQL("v.consumer") + `
  FROM ` + versions.ModelTablesSQL + `
  JOIN pg_index i ON i.indrelid = c.oid AND i.indisunique AND i.indpred IS NULL
  JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY (i.indkey) JOIN pg_type t ON t.oid = a.atttypid AND t.typcategory = 'S'
 WHERE v.role = 'active' AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND ` + versions.EventsErasedSQL + `
 GROUP BY v.consumer, c.oid, i.indexrelid HAVING count(*) = 1 ORDER BY 1, 2, 3`
