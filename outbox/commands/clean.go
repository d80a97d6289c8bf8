package commands

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// cleanBatch is the number of operations that one statement removes. The pause between statements leaves room for
	// other work.
	cleanBatch = 1000
	cleanPause = 20 * time.Millisecond
)

// clean periodically removes old operations until ctx ends. Only the leader cleans.
func (d *Dispatcher) clean(ctx context.Context) {
	service.Periodic{
		Every: d.cfg.CleanEvery, Delayed: true, Logger: d.log, Do: d.cleanOnce,
		Failed:    "dispatcher: removing old operations and commands failed; will retry",
		Recovered: "dispatcher: removing old operations and commands works again",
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
	if l, ok := d.source.(*localSource); ok {
		return l.cleanWithoutRelay(ctx, d)
	}
	return nil
}

// pendingSinceSQL returns when the first command after the checkpoint was sent. Operations that finished since then are
// retained, because they tell the next leader which commands to skip.
const pendingSinceSQL = `
SELECT (SELECT o.recorded_at FROM {schema}.outbox o
         WHERE o.topic = 'commands' AND o.first_position > (SELECT g.floor FROM {schema}.segments g WHERE ` + ownSegment + `)
         ORDER BY o.first_position LIMIT 1)`

// cleanSQL skips rows that another session has locked, such as the previous leader's cleaner after a takeover.
const cleanSQL = `
WITH old AS MATERIALIZED (
  SELECT o.id FROM {schema}.operations o
   WHERE o.finished_at < least(coalesce($2::timestamptz, clock_timestamp()) - $1::interval, $4::timestamptz)
   ORDER BY o.finished_at LIMIT $3::int FOR UPDATE SKIP LOCKED),
gone AS (
  DELETE FROM {schema}.operations o WHERE o.id = ANY (ARRAY(SELECT old.id FROM old)) RETURNING 1)
SELECT count(*)::int FROM gone`

// neverLost is a retention long enough that cleaning never drops messages that a subscriber still needs.
const neverLost = 10 * 365 * 24 * time.Hour

// cleanWithoutRelay removes finished commands from the outbox, unless the store has a relay to do that.
func (l *localSource) cleanWithoutRelay(ctx context.Context, d *Dispatcher) error {
	var relayed bool
	if err := d.db.QueryRow(ctx, d.sql.hasRelay).Scan(&relayed); err != nil || relayed {
		return err
	}
	_, err := l.rows.Clean(ctx, neverLost)
	return err
}

const hasRelaySQL = `SELECT EXISTS (SELECT FROM {schema}.consumers WHERE kind = 'relay')`
