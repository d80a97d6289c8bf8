package commands

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventlog"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// OnlyStepsWait reports whether there are unfinished commands, and each of them waits under its saga step's Retry and is
// not due, or is queued behind such a command. With a simulated clock, only the leader knows what is due, and the other
// dispatchers report false. With Config.ExactRetryClock, every wait for a retry counts like that of a step.
//
// OnlyStepsWait exists for App.WaitIdle; applications do not need it.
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
		return !d.clock.simulated, nil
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

// NextRetry returns the type of the command whose wait ends first, and the time at which it does. The time is zero
// unless Config.ExactRetryClock is set, this dispatcher holds the lease, and a command waits. NextRetry exists for
// package daybooktest; applications do not need it.
func (d *Dispatcher) NextRetry() (commandType string, due time.Time) {
	l := d.leading.Load()
	if l == nil || !d.clock.exact {
		return "", time.Time{}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queues.timed) == 0 {
		return "", time.Time{}
	}
	first := l.queues.timed[0]
	return first.entries[0].command.Type, first.due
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
	notDue, err := d.readNotDue(ctx, commands, ids)
	if err != nil {
		return 0, err
	}
	queued := map[string]bool{}
	blockedKeys := map[string]bool{}
	for i, c := range commands {
		undoes := c.Metadata.Headers[wire.HeaderUndoes]
		waits := notDue[ids[i]] && (d.clock.exact || wire.RetryOf(c).Attempts != 0) || blockedKeys[c.PartitionKey] || queued[undoes]
		if !waits || notDue[undoes] { // an undo ends the wait of its original
			return 0, nil
		}
		queued[ids[i]], blockedKeys[c.PartitionKey] = true, true
	}
	return len(commands), nil
}

// readNotDue returns a set that has the IDs of those commands whose failure is stored, and whose retry is not due.
func (d *Dispatcher) readNotDue(ctx context.Context, commands []eventstore.RecordedEvent, ids []string) (map[string]bool, error) {
	notDue := map[string]bool{}
	if !d.clock.exact {
		var id string
		rows, _ := d.lifecycle.DB(d.pool).Query(ctx, d.expand(notDueSQL), ids)
		_, err := pgx.ForEachRow(rows, []any{&id}, func() error { notDue[id] = true; return nil })
		return notDue, err
	}
	// The stored due times pass in real time, so only the leader knows.
	l := d.leading.Load()
	if l == nil {
		return notDue, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	unread := func(c eventstore.RecordedEvent) bool { return c.Position.After(l.read.At(c.Partition)) } // it may end a wait
	if len(l.unstored) > 0 || slices.ContainsFunc(commands, unread) {
		return notDue, nil
	}
	now := d.clock.now()
	for e, r := range l.queues.retrying {
		notDue[e.command.ID.String()] = r.due.After(now)
	}
	return notDue, nil
}

var unfinishedSQL = `
SELECT ` + strings.TrimSuffix(commandColumns, "e.data") + `''::bytea FROM {schema}.outbox e
 WHERE e.first_position > ` + registry.DispatcherCheckpointSQL + ` AND ` + unfinishedCondition + `
 ORDER BY e.first_position LIMIT $1`
