package pgstore

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// cleanBatch is the number of rows that Clean deletes per transaction. It is small because concurrent commits must wait
// until all earlier WAL is flushed.
const cleanBatch = 2_000

// unsubscribedRetention is how long a topic without subscribers retains its messages. It lets a consumer that is
// deployed together with the relay read the messages sent before it started.
const unsubscribedRetention = time.Hour

// Clean deletes the outbox rows that the relay has sent and every subscriber has processed. It first declares
// subscribers lost if they are behind by more than retention, and lists them in the report. Lost subscribers do not
// hold back cleaning.
//
// A topic without subscribers retains its messages for an hour, or for retention if that is shorter. Clean waits up to
// the same time for the first run of a saga installed with saga.FromNow, whose topic is unknown until then.
//
// Clean commits in small steps, so the next call resumes an interrupted one. After each step that deletes rows, it
// pauses for as long as the step took. Several processes may call it concurrently, and it blocks neither appends nor
// readers. After an error, the report covers the completed steps.
func (o *Outbox) Clean(ctx context.Context, retention time.Duration) (report protocol.CleanReport, err error) {
	s := o.log.store
	progress.Refresh(ctx, s.pool, s.cfg.Schema)
	now := s.now()
	db := s.pool.maintenance(ctx)
	rows, _ := db.Query(ctx, s.sql.declareLost, retention, now) // CollectRows returns the error
	report.Lost, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (protocol.LostSubscriber, error) {
		var l protocol.LostSubscriber
		var floor int64
		err := row.Scan(&l.Topic, &l.Group, &l.Consumer, &l.Version, &floor, &l.Oldest)
		l.Floor, l.Oldest = eventstore.PositionAt(floor), l.Oldest.UTC()
		return l, err
	})
	if err != nil {
		return report, fmt.Errorf("postgres: clean the outbox: %w", err)
	}
	var cleaned int64
	if err := db.QueryRow(ctx, s.sql.raiseCleaned, min(retention, unsubscribedRetention), now).Scan(&cleaned); err != nil {
		return report, fmt.Errorf("postgres: clean the outbox: %w", err)
	}
	report.Cleaned = eventstore.PositionAt(cleaned)
	for more := true; more; {
		var removed int64
		var emptied int
		start := time.Now()
		if err := db.QueryRow(ctx, s.sql.dropCleaned, cleanBatch).Scan(&removed, &emptied, &more); err != nil {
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

var (
	declareLostSQL = `
SELECT d.topic, d.group_name, d.consumer, d.version, d.floor, d.oldest
  FROM {schema}.declare_lost($1::interval, coalesce($2::timestamptz, clock_timestamp())) d`
	// raiseCleanedSQL waits for a new saga, whose worker has yet to subscribe.
	raiseCleanedSQL = `
SELECT CASE WHEN EXISTS (
         SELECT FROM (` + registry.SagaSubscribersSQL + `) c
          WHERE c.since > coalesce($2::timestamptz, now()) - $1::interval
            AND NOT EXISTS (` + registry.SubscriptionsSQL("c.consumer", "c.version") + `))
       THEN (` + outboxCleanedSQL + `)
       ELSE {schema}.raise_cleaned($1::interval, coalesce($2::timestamptz, clock_timestamp())) END`
	dropCleanedSQL = `SELECT d.removed, d.emptied, d.more FROM {schema}.drop_cleaned($1::int) d`
)
