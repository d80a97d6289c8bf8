package postgres

import (
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// ReadBack returns the means for a saga to pass its commands to a dispatcher in this process. It exists for package
// commands; applications do not need it.
func (o *Outbox) ReadBack(topic string) staging.ReadBack {
	s := o.log.store
	return func(b *pgx.Batch, ids []uuid.UUID) func() bool {
		if len(ids) > maxPassedOn {
			return nil
		}
		m, ok := s.tail.Mark(topic)
		if !ok || !s.sql.bounds.Near(m.Through+1) {
			return nil
		}
		positions := make([]int64, len(ids))
		for i := range positions {
			positions[i] = m.Through + int64(i) + 1
		}
		var found []logtail.Row
		b.Queue(s.sql.bounds.From(s.sql.readBack, m.Through+1), positions, topic).Query(func(rows pgx.Rows) (err error) {
			found, err = collectRows(rows)
			return err
		})
		return func() bool {
			own := slices.EqualFunc(found, ids, func(row logtail.Row, id uuid.UUID) bool { return row.Whole && row.ID == id })
			return own && s.passOn(m, nil, found)
		}
	}
}

// readBackSQL looks up each row by its primary key, so that no plan scans an index. The subquery hides the length of
// the array. Otherwise the server would plan the statement for each short list.
const readBackSQL = `
SELECT ` + newsColumns + `
  FROM unnest((SELECT $1::bigint[])) p,
       LATERAL (SELECT * FROM {schema}.outbox r WHERE r.first_position = p AND r.topic = $2::text /*bound r.first_position*/ LIMIT 1) o, ` + newsWhole
