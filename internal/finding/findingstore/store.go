// Package findingstore keeps the findings of applications in PostgreSQL.
package findingstore

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/finding"
	"github.com/daybook-go/daybook/internal/pgsql"
)

// Kind says whether findings come from the start checks or from the audits. Each kind is replaced on its own.
type Kind bool

// The kinds of findings.
const (
	Start Kind = false
	Audit Kind = true
)

// Store holds the findings of one release of a program.
type Store struct {
	DB     *pgxpool.Pool
	Schema string
	// Program tells the applications of one event store apart, and Wiring the releases of one application.
	Program, Wiring string
}

// Replace makes findings the program's current ones of that kind.
func (s Store) Replace(ctx context.Context, kind Kind, findings []finding.Finding) error {
	list, err := json.Marshal(pgsql.NotNull(findings))
	if err != nil {
		return err
	}
	// Replicas write the same row, which a stricter default isolation level would refuse.
	return pgx.BeginTxFunc(ctx, s.DB, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.findings (program, wiring, audit, checked_at, list) VALUES ($1, $2, $3, clock_timestamp(), $4::text::jsonb)
    ON CONFLICT (program, wiring, audit) DO UPDATE SET checked_at = excluded.checked_at, list = excluded.list`, s.Schema),
			s.Program, s.Wiring, bool(kind), string(list))
		return err
	})
}

// HasStarted reports whether this release has passed its start checks before.
func (s Store) HasStarted(ctx context.Context) (started bool, err error) {
	err = s.DB.QueryRow(ctx, pgsql.Expand(`SELECT EXISTS (SELECT FROM {schema}.findings WHERE wiring = $1 AND NOT audit)`, s.Schema),
		s.Wiring).Scan(&started)
	return started, err
}

// Stored is a finding with its origin.
type Stored struct {
	finding.Finding
	Program   string    `json:"program"`
	Audit     bool      `json:"audit"`
	CheckedAt time.Time `json:"checkedAt"`
}

// List returns the current findings of all programs, the accepted ones last. It leaves out programs that have not run
// for a week.
func List(ctx context.Context, db pgsql.DB, schema string) ([]Stored, error) {
	rows, _ := db.Query(ctx, pgsql.Expand(`
SELECT f.finding, latest.program, latest.audit, latest.checked_at
  FROM (SELECT DISTINCT ON (program, audit) * FROM {schema}.findings
         WHERE checked_at > now() - interval '7 days' ORDER BY program, audit, checked_at DESC) latest,
       jsonb_array_elements(latest.list) f (finding)
 ORDER BY f.finding->'accepted', f.finding->>'code', f.finding->>'subject', latest.program`, schema))
	list, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (s Stored, err error) {
		err = row.Scan(&s.Finding, &s.Program, &s.Audit, &s.CheckedAt)
		return s, err
	})
	if err != nil {
		return nil, fmt.Errorf("list findings: %w", err)
	}
	return list, nil
}
