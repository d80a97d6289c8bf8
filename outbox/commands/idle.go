package commands

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// OnlyStepsWait reports whether there are unfinished commands, and each of them waits under its saga step's Retry and is
// not due, or is queued behind such a command. With a simulated clock, only the leader knows what is due, and the other
// dispatchers report false. OnlyStepsWait exists for App.WaitIdle; applications do not need it.
func (d *Dispatcher) OnlyStepsWait(ctx context.Context) (bool, error) {
	for _, limit := range []int{1, maxBuffered} { // the first command usually decides
		if waiting, err := d.countStepWaits(ctx, limit); err != nil {
			return false, fmt.Errorf("commands: read the unfinished commands: %w", err)
		} else if waiting == 0 || waiting == maxBuffered {
			return false, nil
		}
	}
	l := d.leading.Load()
	if l == nil {
		return d.clock.simulated == nil, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for e := range l.queues.retrying {
		if !e.key.due.After(d.clock.now()) {
			return false, nil
		}
	}
	return len(l.queues.retrying) > 0, nil
}

// countStepWaits reads the first unfinished commands. It returns their number if all of them wait, and 0 otherwise.
func (d *Dispatcher) countStepWaits(ctx context.Context, limit int) (int, error) {
	rows, _ := d.lifecycle.DB(d.pool).Query(ctx, d.expand(unfinishedSQL), limit) // Collect returns the error
	commands, _, err := eventlog.Collect(rows, 0)
	if err != nil {
		return 0, err
	}
	ids := make([]string, len(commands))
	for i, c := range commands {
		ids[i] = c.ID.String()
	}
	var id string
	notDue, queued, blockedKeys := map[string]bool{}, map[string]bool{}, map[string]bool{}
	rows, _ = d.lifecycle.DB(d.pool).Query(ctx, d.expand(notDueSQL), ids)
	if _, err := pgx.ForEachRow(rows, []any{&id}, func() error { notDue[id] = true; return nil }); err != nil {
		return 0, err
	}
	for i, c := range commands {
		undoes := c.Metadata.Headers[wire.HeaderUndoes]
		waits := notDue[ids[i]] && wire.RetryOf(c).Attempts != 0 || blockedKeys[c.PartitionKey] || queued[undoes]
		if !waits || notDue[undoes] { // an undo ends the wait of its original
			return 0, nil
		}
		queued[ids[i]], blockedKeys[c.PartitionKey] = true, true
	}
	return len(commands), nil
}

var unfinishedSQL = `
SELECT ` + strings.TrimSuffix(commandColumns, "e.data") + `''::bytea FROM {schema}.outbox e
 WHERE e.first_position > ` + registry.DispatcherCheckpointSQL + ` AND ` + unfinishedCondition + `
 ORDER BY e.first_position LIMIT $1`
