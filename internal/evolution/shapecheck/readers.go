package shapecheck

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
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
// has the row "reader <key>", which describes the release that started last.
func (c Checker) RecordReaders(ctx context.Context, readers map[string]Reader) error {
	if len(readers) == 0 {
		return nil
	}
	rows, _ := json.Marshal(readers) // strings always encode
	_, err := c.DB.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes (scope, revision, record)
SELECT 'reader ' || key, 1, value FROM jsonb_each($1::text::jsonb)
 WHERE NOT EXISTS (SELECT FROM {schema}.shapes s WHERE s.scope = 'reader ' || key AND s.record = value) ORDER BY key
    ON CONFLICT (scope) DO UPDATE SET record = excluded.record`, c.Schema), string(rows))
	if err == nil || pgsql.IsContention(err) || pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction) { // leave the recording to another process
		return nil
	}
	return fmt.Errorf("record the consumers of event types: %w", err)
}
