package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
)

// cleanBatch is how many rows one step of the cleaning deletes. Whoever commits waits until what was written before is on
// disk, so that a step must not write much.
const cleanBatch = 2_000

// unfollowed is how long a topic that nobody follows keeps its messages: consumers that are deployed together with the
// relay find what was sent before they began.
const unfollowed = time.Hour

// Clean takes out of the outbox what the relay has sent and every following subscriber has passed. Subscribers that are
// behind by more than retention are declared lost first, and named in the report. A topic that nobody follows keeps its
// messages for an hour, or for retention if that is shorter. For at most as long, cleaning waits for the first run of a
// saga that was installed with saga.FromNow, because its topic is not known until then.
//
// Its steps are transactions of their own, committed by Clean, so an interrupted one is gone on with by the next. Several
// processes may call it at once; appends and readers are not blocked. Between steps that delete rows it rests for as long as
// the step took. The report is valid, as far as it came, beside an
// error.
func (o *Outbox) Clean(ctx context.Context, retention time.Duration) (report eventstore.CleanReport, err error) {
	s := o.log.store
	if retention <= 0 {
		return report, &eventstore.InvalidError{
			Field: "retention", Value: retention.String(), Reason: "is not above zero", Remedy: "say for how long a consumer may be down",
		}
	}
	now := s.now()
	rows, _ := s.pool.Query(ctx, s.sql.declareLost, retention, now) // CollectRows returns the error
	report.Lost, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (eventstore.LostSubscriber, error) {
		var l eventstore.LostSubscriber
		var floor int64
		err := row.Scan(&l.Topic, &l.Group, &l.Consumer, &l.Version, &floor, &l.Oldest)
		l.Floor, l.Oldest = eventstore.PositionAt(floor), l.Oldest.UTC()
		return l, err
	})
	if err != nil {
		return report, fmt.Errorf("postgres: clean the outbox: %w", err)
	}
	var cleaned int64
	if err := s.pool.QueryRow(ctx, s.sql.raiseCleaned, min(retention, unfollowed), now).Scan(&cleaned); err != nil {
		return report, fmt.Errorf("postgres: clean the outbox: %w", err)
	}
	report.Cleaned = eventstore.PositionAt(cleaned)
	for more := true; more; {
		var removed int64
		var emptied int
		start := time.Now()
		if err := s.pool.QueryRow(ctx, s.sql.dropCleaned, cleanBatch).Scan(&removed, &emptied, &more); err != nil {
			return report, fmt.Errorf("postgres: clean the outbox: %w", err)
		}
		report.Rows += removed
		report.Ranges += emptied
		if removed > 0 && more && !backoff.Sleep(ctx, time.Since(start)) {
			return report, fmt.Errorf("postgres: clean the outbox: %w", ctx.Err())
		}
	}
	return report, nil
}

const (
	declareLostSQL = `
SELECT d.topic, d.group_name, d.consumer, d.version, d.floor, d.oldest
  FROM {schema}.declare_lost($1::interval, coalesce($2::timestamptz, clock_timestamp())) d`
	// 'any' is consumer.AnySource. The worker replaces it just before it subscribes.
	raiseCleanedSQL = `
SELECT CASE WHEN EXISTS (
         SELECT FROM {schema}.consumers c
          WHERE c.kind = 'saga' AND (c.source = 'any' OR c.source LIKE 'topic %') AND c.since > coalesce($2::timestamptz, now()) - $1::interval
            AND NOT EXISTS (SELECT FROM {schema}.subscribers s WHERE s.consumer = c.consumer AND s.version = c.version))
       THEN (` + outboxCleanedSQL + `)
       ELSE {schema}.raise_cleaned($1::interval, coalesce($2::timestamptz, clock_timestamp())) END`
	dropCleanedSQL = `SELECT d.removed, d.emptied, d.more FROM {schema}.drop_cleaned($1::int) d`
)
