package pgstore

import (
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// ReadBack returns the means for a saga to pass its commands to a dispatcher in this process. It exists for package
// commands.
func (o *Outbox) ReadBack(topic string) staging.ReadBack {
	s := o.log.store
	return func(b *pgx.Batch, ids []uuid.UUID) func() bool {
		if len(ids) == 0 || len(ids) > maxPassedOn {
			return nil
		}
		m, ok := s.tail.MarkEnd(topic)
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
			return own && s.passOnMessages(m, found)
		}
	}
}

// passOnMessages is [Store.passOn] for messages at the positions that directly follow m.
func (s *Store) passOnMessages(m logtail.Mark, rows []logtail.Row) bool {
	c := logtail.Commit{After: m.Through, Last: m.Through + int64(len(rows))}
	h := logtail.Hint{Last: c.Last, Count: int64(len(rows))}
	for _, row := range rows {
		c.Messages = append(c.Messages, row.OutboxMessage)
		h.AddMessage(row.Topic, s.partitionSet(row.Partition))
	}
	return s.passOn(m, c, h)
}

// readBackSQL looks up each row by its primary key, so that no plan scans an index. The subquery hides the length of
// the array. Otherwise the server would plan the statement for each short list.
const readBackSQL = `
SELECT ` + newsColumns + `
  FROM unnest((SELECT $1::bigint[])) p,
       LATERAL (SELECT * FROM {schema}.outbox r WHERE r.first_position = p AND r.topic = $2::text /*bound r.first_position*/ LIMIT 1) o, ` + newsWhole
