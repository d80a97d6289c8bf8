package pgstore

import (
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
)

func changesLifecycle(w eventstore.Write) bool { return w.Closes || w.PeriodStart > 0 }

// changesLifecycle reports whether p closes a stream or starts a period. Only [plan.queue] supports such an append.
func (p *plan) changesLifecycle() bool { return slices.ContainsFunc(p.writes, changesLifecycle) }

// queueLifecycle queues the statements that close streams and start periods. They must follow the outcome, which takes
// an update of the stream's row as proof that the append was accepted.
func (p *plan) queueLifecycle(b *pgx.Batch) {
	for _, w := range p.writes {
		if changesLifecycle(w) {
			last := w.Events[len(w.Events)-1]
			b.Queue(p.sql.bounds.Current(p.sql.lifecycle), w.Stream.String(), last.ID.String(), last.Type, w.Closes, w.PeriodStart, len(w.Events))
		}
	}
}

// lifecycleSQL changes stream $1 only if it ends with the write's last event, that is, if the append was accepted. It
// searches the older table partitions only if the stream ends below the bound. The range and its order select the index
// of streams.
const lifecycleSQL = `
UPDATE {schema}.streams s
   SET closed = s.closed OR $4::boolean,
       truncated_before = CASE WHEN $5::int > 0 THEN s.version - $6::int + $5::int ELSE s.truncated_before END
 WHERE s.stream_id = $1 AND coalesce(
  (SELECT e.id = $2::text::uuid AND e.type = $3 FROM {schema}.events e
    WHERE e.stream_id = $1 AND e.version BETWEEN s.version AND s.version /*bound e.position*/ ORDER BY e.version LIMIT 1),
  {schema}.has_event($1, s.version, s.floor_position, $2::text::uuid, $3))`
