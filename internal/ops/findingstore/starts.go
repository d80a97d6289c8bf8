package findingstore

import (
	"context"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// RecordStart records that the release has passed the checks of a start.
func (s Store) RecordStart(ctx context.Context) error {
	_, err := pgsql.ReadCommitted(s.DB).Exec(ctx, pgsql.Expand(`
INSERT INTO {schema}.findings (program, wiring, kind, checked_at, list) VALUES ($1, $2, 'started', clock_timestamp(), '[]')
    ON CONFLICT DO NOTHING`, s.Schema), s.Program, s.Release)
	return err
}

// HasStarted reports whether the release has started on this store before.
func (s Store) HasStarted(ctx context.Context) (started bool, err error) {
	err = s.DB.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (SELECT FROM {schema}.findings WHERE program = $1 AND wiring = $2 AND kind = 'started')`, s.Schema),
		s.Program, s.Release).Scan(&started)
	return started, err
}

// IsRollback reports whether a program has had this wiring without f, and another wiring since. The executable may be
// new, as after a revert.
func (s Store) IsRollback(ctx context.Context, f finding.Finding) (rollback bool, err error) {
	err = s.DB.QueryRow(ctx, pgsql.Expand(`
SELECT EXISTS (
  SELECT FROM {schema}.findings own JOIN {schema}.findings later USING (program, kind)
   WHERE kind = 'first' AND own.wiring = $1 AND later.checked_at > own.checked_at
     AND NOT own.list @> jsonb_build_array(jsonb_build_object('code', $2::text, 'subject', $3::text)))`, s.Schema),
		s.Wiring, f.Code, f.Subject).Scan(&rollback)
	return rollback, err
}
