package shapecheck

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// Reader says which events a view, projection, saga, reactor or topic receives. It selects them as an eventstore.Route
// does. Its JSON is stored.
type Reader struct {
	Kind       string   `json:"kind"`
	Name       string   `json:"name"`
	Types      []string `json:"types,omitempty"`
	Patterns   []string `json:"patterns,omitempty"`
	Categories []string `json:"categories,omitempty"`
}

// RecordReaders stores readers for the catalogue of event types. The key of readers is that of the ledger of names. Each
// has the row "reader <key>", which describes the release that started last. The first time that a saga stops
// reading a type, its row is kept as "former <key>"; see [FormerSagaTypes].
//
// The outline of a saga has its own row, "outline <key>". In the reader's row, an older release would take it for a
// type that it has dropped.
func (c Checker) RecordReaders(ctx context.Context, readers map[string]Reader, outlines map[string]flow.Outline) error {
	if len(readers) == 0 {
		return nil
	}
	rows, _ := json.Marshal(readers) // strings always encode
	outlineRows, _ := json.Marshal(outlines)
	_, err := c.DB.Exec(ctx, pgsql.Expand(`
WITH former AS (
  INSERT INTO {schema}.shapes (scope, revision, record)
  SELECT 'former ' || key, 1, s.record FROM jsonb_each($1::text::jsonb) JOIN {schema}.shapes s ON s.scope = 'reader ' || key
   WHERE value ->> 'kind' = 'saga' AND NOT value @> s.record ORDER BY key
      ON CONFLICT (scope) DO NOTHING)
INSERT INTO {schema}.shapes (scope, revision, record)
SELECT n.scope, 1, n.record
  FROM (SELECT 'reader ' || key, value FROM jsonb_each($1::text::jsonb)
        UNION ALL SELECT 'outline ' || key, value FROM jsonb_each(nullif($2::text, 'null')::jsonb)) n(scope, record)
 WHERE NOT EXISTS (SELECT FROM {schema}.shapes s WHERE s.scope = n.scope AND s.record = n.record) ORDER BY n.scope
    ON CONFLICT (scope) DO UPDATE SET record = excluded.record`, c.Schema), string(rows), string(outlineRows))
	if err == nil || pgsql.IsContention(err) || pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction) { // leave the recording to another process
		return nil
	}
	return fmt.Errorf("record the consumers of event types: %w", err)
}

// ReaderOf returns the reader that was last recorded under key. Without one, the result is zero.
func (c Checker) ReaderOf(ctx context.Context, key string) (r Reader, err error) {
	_, err = c.Load(ctx, "reader "+key, &r)
	return r, err
}

// FormerSagaTypes returns the event types that a saga read before it first dropped one, or else those that it read in the
// release that started last. They stand in for the routes of instances that have recorded none.
func FormerSagaTypes(ctx context.Context, db pgsql.DB, schema, saga string) ([]string, error) {
	const sql = `
SELECT coalesce((SELECT record FROM {schema}.shapes WHERE scope = 'former saga ' || $1::text),
                (SELECT record FROM {schema}.shapes WHERE scope = 'reader saga ' || $1::text), '{}')`
	var r Reader
	if err := db.QueryRow(ctx, pgsql.Expand(sql, schema), saga).Scan(&r); err != nil {
		return nil, fmt.Errorf("read the former event types of saga %q: %w", saga, err)
	}
	return r.Types, nil
}
