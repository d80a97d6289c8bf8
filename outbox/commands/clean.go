package commands

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// cleanBatch is how many operations one statement removes; between two of them others get their turn.
	cleanBatch = 1000
	cleanPause = 20 * time.Millisecond
)

// clean removes operations that ended long ago while this dispatcher is the one that works, until ctx ends. What it cannot
// do now it does the next time.
func (d *Dispatcher) clean(ctx context.Context) {
	service.Periodic{
		Every: d.cfg.CleanEvery, Delayed: true, Logger: d.log, Do: d.cleanOnce,
		Failed:    "dispatcher cannot remove old operations and commands, which stay until it can",
		Recovered: "dispatcher removes old operations and commands again",
	}.Run(ctx)
}

func (d *Dispatcher) cleanOnce(ctx context.Context) error {
	if d.worker.Status().State != lease.Running {
		return nil
	}
	var now *time.Time
	if d.cfg.Clock != nil {
		at := d.cfg.Clock().UTC()
		now = &at
	}
	var pending *time.Time
	if err := d.db.QueryRow(ctx, d.expand(pendingSinceSQL)).Scan(&pending); err != nil {
		return err
	}
	for {
		var removed int
		if err := d.db.QueryRow(ctx, d.sql.clean, d.cfg.KeepOperations, now, cleanBatch, pending).Scan(&removed); err != nil {
			return err
		}
		if removed < cleanBatch {
			break
		}
		if !backoff.Sleep(ctx, cleanPause) {
			return ctx.Err()
		}
	}
	if l, ok := d.source.(*local); ok {
		return l.cleanAlone(ctx, d)
	}
	return nil
}

// pendingSinceSQL returns when the first command after the checkpoint was sent. Operations that finished since then are
// retained, because they tell the next leader which commands to skip.
const pendingSinceSQL = `
SELECT (SELECT o.recorded_at FROM {schema}.outbox o
         WHERE o.topic = 'commands' AND o.first_position > (SELECT g.floor FROM {schema}.segments g WHERE ` + ownSegment + `)
         ORDER BY o.first_position LIMIT 1)`

// cleanSQL leaves alone what somebody else has locked, such as another cleaner after a takeover.
const cleanSQL = `
WITH old AS MATERIALIZED (
  SELECT o.id FROM {schema}.operations o
   WHERE o.finished_at < least(coalesce($2::timestamptz, clock_timestamp()) - $1::interval, $4::timestamptz)
   ORDER BY o.finished_at LIMIT $3::int FOR UPDATE SKIP LOCKED),
gone AS (
  DELETE FROM {schema}.operations o WHERE o.id = ANY (ARRAY(SELECT old.id FROM old)) RETURNING 1)
SELECT count(*)::int FROM gone`
