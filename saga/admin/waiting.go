package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// This file has the commands that wait in the table queued_commands. The dispatcher's checkpoint may have passed them, and
// the outbox may no longer have them.

// locateWaiting finds out which of the instance's unfinished commands are in the table, and what they wait for.
func (r *inspection) locateWaiting(ctx context.Context) error {
	var ids []string
	index := map[uuid.UUID]int{}
	for n, c := range r.commands {
		if !c.ended() {
			ids = append(ids, c.ID.String())
			index[c.ID] = n
		}
	}
	if len(ids) == 0 {
		return nil
	}
	waits, err := queue.Table{Schema: r.schema}.Locate(ctx, r.tx, ids)
	for _, w := range waits {
		c := &r.commands[index[w.ID]]
		c.wait = w
		c.Ahead = w.Ahead.ID
		c.Position = eventstore.PositionAt(w.Position).String()
		if w.Cause != queue.Running {
			c.WaitsFor = string(w.Cause)
		}
		if c.Where == "" || c.WaitsFor != "" && c.Failures == 0 { // an interrupted attempt leaves its operation running
			c.Where = flow.WhereOutbox
		}
	}
	return err
}

// inTable reports whether the command is in the table.
func (c CommandInfo) inTable() bool { return c.wait.Cause != "" }

// describeWait returns a predicate that says what a command waits for.
func describeWait(cause queue.Cause) string {
	switch cause {
	case queue.Running:
		return "is running"
	case queue.ForEarlier:
		return "waits for an earlier command of its target"
	case queue.ForTenant:
		return "waits for its suspended or moving tenant"
	case queue.ForResume:
		return "waits because an operator has paused its type"
	case queue.ForHandler:
		return "waits for a process that has its handler"
	case queue.ForBreaker:
		return "waits for the open circuit breaker of its type"
	case queue.ForRetry:
		return "waits for a retry"
	case queue.ForReceiver:
		return "waits for its receiver, which is down or slow"
	case queue.ForBudget:
		return "waits for the retry budget of its type"
	case queue.ForLimit:
		return "waits for the limit of its type"
	}
	return "waits for a free worker"
}

// waitText is [CommandInfo.whereText] for a command that waits in the table without a failed attempt.
func (c CommandInfo) waitText() string {
	if a := c.wait.Ahead; a.Cause != "" {
		return fmt.Sprintf("waits behind %s %s, which %s", sanitize(a.Type, 100), a.ID, describeWait(a.Cause))
	}
	if c.wait.Cause == queue.ForWorker && c.dispatcher.lacksWorker() {
		return "waits for the dispatcher"
	}
	return describeWait(queue.Cause(c.WaitsFor))
}

// stalledInTable reports whether a command in the table has lacked a dispatcher or a handler for stallThreshold. Other
// waits are intended, or end by themselves. The dispatcher commits nothing during them.
func (r *inspection) stalledInTable(c CommandInfo) (p Problem, stalled bool) {
	text := fmt.Sprintf("%s, sent at %s, %s", sanitize(c.Type, 100), formatTime(c.sent()), c.whereText(r.now))
	switch d := c.dispatcher; {
	case d.lacksWorker():
		since := c.sent()
		if d.live == 0 {
			since = latest(since, d.leaseExpiry)
		}
		p, stalled = r.stalledConsumer(dispatcherName, since)
		p.Text = text + "; the dispatcher " + p.Text
	case c.wait.Cause == queue.ForHandler:
		p = Problem{
			Reason: ReasonOutboxBlocked, Since: c.sent(), Text: text,
			Remedy: "start a process that runs the dispatcher, and can read and handle " + sanitize(c.Type, 100), Commands: []string{r.storeCommand("daybook status")},
		}
		stalled = r.now.Sub(c.sent()) > stallThreshold
	}
	p.Step = c.Step
	return p, stalled
}

// tableStage returns a stage that finds instances through a selection of the table's commands. active may be nil.
func tableStage(name, reason string, selection queue.Selection, active func(*listing) bool, matches func(CommandInfo) bool) *listStage {
	sql := `
SELECT q.type, q.at, q.position, c.command, coalesce(c.key, ''), coalesce(c.run, 0) FROM (` + string(selection) + `) q
  LEFT JOIN LATERAL (SELECT x.command, x.key, x.run FROM {schema}.saga_commands x WHERE x.command = q.id AND x.saga = $5 AND x.run > 0 OFFSET 0) c ON true`
	selected := func(c CommandInfo) bool { return c.inTable() && matches(c) }
	return &listStage{
		name: name, reasons: []string{reason},
		active:     active,
		finds:      func(_ *listing, r *inspection) bool { return slices.ContainsFunc(r.commands, selected) },
		isFirstHit: func(_ *listing, r *inspection, c candidate) bool { return r.firstCommand(selected) == c.command },
		find: func(ctx context.Context, l *listing, at listCursor, limit int) ([]candidate, *listCursor, error) {
			limit = max(limit, 500) // most commands may belong to others
			rows, _ := l.tx.Query(ctx, l.sql(sql), at.Name, at.At, at.Number, limit, l.filter.Saga)
			var c candidate
			return l.scanCandidates(rows, limit, &at, []any{&at.Name, &at.At, &at.Number, &c.command, &c.key, &c.run},
				func() (candidate, bool) { return c, c.run > 0 })
		},
	}
}

// lacksDispatcher reports whether no dispatcher has run for stallThreshold.
func (l *listing) lacksDispatcher() bool {
	_, stalled := l.stalledConsumer(dispatcherName, time.Time{})
	return stalled && l.consumers[dispatcherName].lacksWorker()
}

func (c CommandInfo) lacksHandler() bool { return c.inTransit() && c.wait.Cause == queue.ForHandler }

// outsideTable restricts a condition to the commands that only the outbox has.
func outsideTable(matches func(CommandInfo) bool) func(CommandInfo) bool {
	return func(c CommandInfo) bool { return !c.inTable() && matches(c) }
}
