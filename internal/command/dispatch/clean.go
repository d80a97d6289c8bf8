package dispatch

import (
	"context"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// cleanBatch is the number of operations that one statement removes. The pause between statements leaves room for
	// other work.
	cleanBatch = 1000
	cleanPause = 20 * time.Millisecond
	// neverLost is a retention so long that cleaning the outbox never declares a lagging subscriber lost.
	neverLost = 10 * 365 * 24 * time.Hour
)

// clean periodically removes old operations until ctx ends. Only the leader cleans.
func (d *Dispatcher) clean(ctx context.Context) {
	service.Periodic{
		Every: d.cfg.CleanEvery, Delayed: true, Logger: d.log, Do: d.cleanOnce, Reporter: d.conns.Reporter(d.schema), Name: "command cleanup",
		Failed:    "dispatcher: removing old operations and commands failed; will retry",
		Recovered: "dispatcher: removing old operations and commands works again",
	}.Run(ctx)
}

func (d *Dispatcher) cleanOnce(ctx context.Context) error {
	if d.leaseWorker.Status().State != lease.Running {
		return nil
	}
	var now *time.Time
	if d.cfg.Clock != nil {
		now = new(d.cfg.Clock().UTC())
	}
	var pending *time.Time
	if err := d.db.QueryRow(ctx, d.expand(pendingSinceSQL)).Scan(&pending); err != nil {
		return err
	}
	if err := (commandadmin.Admin{DB: d.db, Schema: d.schema}).SettleRequests(ctx); err != nil {
		return err
	}
	for {
		var removed int
		if err := pgsql.Maintenance(d.db).QueryRow(ctx, d.expand(cleanSQL), d.cfg.KeepOperations, now, cleanBatch, pending).Scan(&removed); err != nil {
			return err
		}
		if removed < cleanBatch {
			break
		}
		if !backoff.Sleep(ctx, cleanPause) {
			return ctx.Err()
		}
	}
	// Without a relay, the dispatcher also removes finished commands from the outbox.
	local, ok := d.source.(*localSource)
	if !ok {
		return nil
	}
	var hasRelay bool
	if err := d.db.QueryRow(ctx, d.expand(hasRelaySQL)).Scan(&hasRelay); err != nil || hasRelay {
		return err
	}
	_, err := local.rows.Clean(ctx, neverLost)
	return err
}

// pendingSinceSQL returns when the first command after the checkpoint was sent. Operations that finished since then are
// retained, because they tell the next leader which commands to skip.
const pendingSinceSQL = `
SELECT (SELECT o.recorded_at FROM {schema}.outbox o
         WHERE o.topic = 'commands' AND o.first_position > ` + registry.DispatcherCheckpointSQL + `
         ORDER BY o.first_position LIMIT 1)`

var hasRelaySQL = "SELECT EXISTS (" + registry.RegisteredSQL(registry.Relay) + ")"
