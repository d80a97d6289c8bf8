package shapecheck

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// Row is a row of the table shapes, as it was loaded.
type Row struct {
	// Optional is set if the changes may be dropped when another process has saved the row first.
	Optional bool

	scope    string
	revision int64
	value    any
}

// Load decodes the row of a scope into value, which stays unchanged if there is none.
func (c Checker) Load(ctx context.Context, scope string, value any) (*Row, error) {
	row := &Row{scope: scope, value: value}
	err := c.DB.QueryRow(ctx, pgsql.Expand(`SELECT record, revision FROM {schema}.shapes WHERE scope = $1`, c.Schema), scope).Scan(value, &row.revision)
	if errors.Is(err, pgx.ErrNoRows) {
		return row, nil
	}
	if pgsql.IsMissing(err) {
		return nil, fmt.Errorf("%w: migrate the store first", err)
	}
	return row, err
}

// Save stores the value that was passed to Load. It reports false if another process has changed the row since, unless
// the row is Optional.
func (c Checker) Save(ctx context.Context, row *Row) (bool, error) {
	data, err := json.Marshal(row.value)
	if err != nil {
		return false, err
	}
	tag, err := c.DB.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.shapes AS s (scope, revision, record) VALUES ($1, $2::bigint + 1, $3::text::jsonb)
    ON CONFLICT (scope) DO UPDATE SET revision = excluded.revision, record = excluded.record WHERE s.revision = $2`, c.Schema),
		row.scope, row.revision, string(data))
	switch {
	case pgsql.IsContention(err):
		return row.Optional, nil
	case pgsql.Is(err, pgsql.InsufficientPrivilege, pgsql.ReadOnlyTransaction):
		if !row.Optional {
			c.Logger.Warn("daybook: this role cannot record shapes, so every start repeats the check: run it once with a role that can", "scope", row.scope)
		}
		return true, nil
	}
	row.revision += tag.RowsAffected()
	return row.Optional || tag.RowsAffected() == 1, err
}

// Declared returns the shapes that accepted code has declared: for the events of each category, and for commands.
func (c Checker) Declared(ctx context.Context) (events map[string][]shape.Entry, commands []shape.Entry, err error) {
	events = map[string][]shape.Entry{}
	rows, _ := c.DB.Query(ctx, pgsql.Expand(`
SELECT CASE scope WHEN $1 THEN '' ELSE substr(scope, length($2::text) + 1) END, coalesce(record->'declared', 'null')
  FROM {schema}.shapes WHERE scope = $1 OR starts_with(scope, $2::text)`, c.Schema), commandScope, aggregateScope)
	var category string
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&category, &data}, func() error {
		var declared []shape.Entry
		err := json.Unmarshal(data, &declared)
		if category == "" {
			commands = declared
		} else {
			events[category] = declared
		}
		return err
	})
	return events, commands, err
}
