package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// CommandInfo describes a command that an instance sent.
type CommandInfo struct {
	ID         uuid.UUID        `json:"id"`
	Step       string           `json:"step"`
	Direction  string           `json:"direction"` // "do", "undo", "end"
	Intent     int              `json:"intent"`
	Undoes     uuid.UUID        `json:"undoes,omitzero"`
	Type       string           `json:"type"`
	Target     string           `json:"target,omitempty"`
	SentAt     time.Time        `json:"sent_at"`
	ResentAt   time.Time        `json:"resent_at,omitzero"` // the time of the latest resend
	Where      flow.Whereabouts `json:"where"`              // "outbox", "published", "running", "done", "refused", "expired", "failed", "set aside" or "unknown"
	Closed     bool             `json:"closed,omitempty"`   // its step has ended; it may have run, or may still be running
	Position   string           `json:"position,omitempty"` // its position in the outbox
	Behind     int              `json:"behind,omitempty"`   // the number of earlier commands waiting in its partition
	Code       string           `json:"code,omitempty"`     // the result code
	Reason     string           `json:"reason,omitempty"`
	StartedAt  time.Time        `json:"started_at,omitzero"` // start of execution, if known
	Failures   int              `json:"failures,omitempty"`  // failed attempts of a command that is being retried; Reason is the latest error
	RetryAt    time.Time        `json:"retry_at,omitzero"`   // its next attempt
	FinishedAt time.Time        `json:"finished_at,omitzero"`
	RepliedAt  time.Time        `json:"replied_at,omitzero"` // when the saga received the result
	Letter     uuid.UUID        `json:"letter,omitzero"`     // the relay's dead letter that blocks it

	// Answer is "refused" or "failed" if the command was executed, and an event or an operator then gave its step that result.
	Answer string `json:"answer,omitempty"`

	// WaitsFor is set if the command is known to wait: for a free "worker", an "earlier" command of its target, a
	// "retry", the retry "budget", an open circuit "breaker", a "limit", the end of a "pause" of its type, a process with
	// its "handler", its "receiver", or its suspended "tenant". Ahead is the ID of that earlier command.
	WaitsFor string    `json:"waits_for,omitempty"`
	Ahead    uuid.UUID `json:"ahead,omitzero"`

	wait         queue.Wait
	failingSince time.Time
	head         partitionHead
	dispatcher   consumerStatus

	storedFailures int // of its operation, which is removed long before the instance
}

// partitionHead is the first command of a partition that a consumer has not processed.
type partitionHead struct {
	consumer    string
	position    string
	commandType string
	id          uuid.UUID
	recordedAt  time.Time
}

// sent returns the time of the latest send.
func (c CommandInfo) sent() time.Time {
	return latest(c.SentAt, c.ResentAt)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// ended reports whether the result is known.
func (c CommandInfo) ended() bool {
	return c.Where == flow.WhereDone || c.Where == flow.WhereRefused || c.Where == flow.WhereExpired || c.Where == flow.WhereFailed
}

// blockedAtRelay reports whether the command, or an earlier one of its key, is a dead letter of the relay.
func (c CommandInfo) blockedAtRelay() bool { return c.Where == flow.WhereSetAside && !c.Closed }

// inTransit reports whether the command is in the outbox without a result. The dispatcher records no start, so the
// command may be running.
func (c CommandInfo) inTransit() bool {
	return (c.Where == flow.WhereOutbox || c.Where == flow.WherePublished) && !c.Closed
}

// retrying reports whether the dispatcher holds the command for another attempt.
func (c CommandInfo) retrying() bool { return c.Failures > 0 && !c.Closed }

// resultPending reports whether the command has a result that the saga has not received.
func (c CommandInfo) resultPending() bool {
	return c.ended() && c.RepliedAt.IsZero() && !c.FinishedAt.IsZero() && !c.Closed
}

func (r *inspection) scanCommands(rows pgx.Rows) (err error) {
	r.commands, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (c CommandInfo, err error) {
		var state, operation, code, reason string
		var failures int
		var retryAt time.Time
		err = row.Scan(bulk.Into(&c.ID, &c.Step, &c.Direction, &c.Intent, &c.Undoes, &c.Type, &c.Target, &state, &c.Code, &c.Reason, &c.Closed,
			&c.SentAt, &c.ResentAt, &c.RepliedAt, &operation, &code, &reason, &c.StartedAt, &c.FinishedAt, &failures, &retryAt, &c.failingSince)...)
		if r.row.kind == "flow" {
			c.Step = flow.StepOf(r.progress.Steps, c.Step, flow.Direction(c.Direction), c.Intent)
		}
		c.storedFailures = failures
		c.dispatcher = r.consumers[dispatcherName]
		if c.Where = flow.Whereabouts(state); c.ended() {
			c.qualifyReason()
			return c, err
		}
		switch c.Where = flow.Whereabouts(operation); {
		case c.ended():
			c.Code, c.Reason = code, reason
			c.qualifyReason()
		case c.Where != flow.WhereRunning:
			c.Where = ""
		case failures > 0:
			c.Failures, c.RetryAt, c.Reason = failures, retryAt, reason
		}
		return c, err
	})
	return err
}

// addAnswers sets [CommandInfo.Answer]. An entry of the history concerns the command that its step had sent last.
func (r *inspection) addAnswers(commands []CommandInfo) {
	sentLater := map[string]int{}
	for _, h := range slices.Backward(r.history) {
		switch {
		case h.Kind == "sent":
			sentLater[h.Step]++
		case (h.Kind == "refused" || h.Kind == "failed") && (h.Event != uuid.Nil || h.Actor != "") && r.step(h.Step) != nil:
			intent := r.step(h.Step).Intent - sentLater[h.Step]
			n := slices.IndexFunc(commands, func(c CommandInfo) bool {
				return c.Step == h.Step && c.Direction == string(flow.Do) && c.Intent == intent
			})
			if n >= 0 && commands[n].Where == flow.WhereDone {
				commands[n].Answer = h.Kind
			}
		}
	}
}

// qualifyReason rewords the dispatcher's statement that it did not execute a command. That statement covers only the
// last delivery: an earlier attempt may have failed, or its process may have crashed.
func (c *CommandInfo) qualifyReason() {
	const denial = "was not executed"
	if (c.Where == flow.WhereExpired || c.Code == "saga_over" || c.Code == "target_hung") && strings.Contains(c.Reason, denial) {
		c.Reason = strings.Replace(c.Reason, denial, "was dropped", 1) + "; an earlier attempt may have had an effect"
	}
}

// commandsSQL limits the commands of items, whose steps have a colon, apart from the others.
const commandsSQL = `
SELECT k.command, k.step, k.direction, k.intent, k.undoes, k.type, k.target, k.state, k.code, k.reason, k.closed, k.sent_at, k.resent_at, k.replied_at,
       coalesce(o.state, ''), coalesce(o.code, ''), coalesce(o.reason, ''), o.started_at, o.finished_at, coalesce(o.failures, 0), o.retry_at, o.failing_since
  FROM (SELECT c.*, row_number() OVER (PARTITION BY strpos(c.step, ':') > 0 ORDER BY c.sent_at DESC, c.command) AS nth
          FROM {schema}.saga_commands c WHERE c.saga = $1 AND c.key = $2 AND c.run = $3) k
  LEFT JOIN {schema}.operations o ON o.id = k.command
 WHERE k.nth <= CASE WHEN strpos(k.step, ':') > 0 THEN $5::int ELSE $4::int END
 ORDER BY k.sent_at, k.command`

// Limits of the outbox search.
const (
	maxLocated  = 10   // commands per instance
	maxSearched = 5000 // outbox rows per command
)

// locateCommands finds the waiting commands. It then searches the outbox for those without a known state, newest first.
func (r *inspection) locateCommands(ctx context.Context) error {
	if err := r.locateWaiting(ctx); err != nil {
		return err
	}
	searched := 0
	for i := len(r.commands) - 1; i >= 0; i-- {
		c := &r.commands[i]
		if c.Where != "" {
			continue
		}
		c.Where = flow.WhereUnknown
		if searched++; searched > maxLocated {
			if r.isItem(c.Step) && !c.Closed { // it is queued with the items that were searched for
				c.Where = flow.WhereOutbox
			}
			continue
		}
		if err := r.locateCommand(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

func (r *inspection) locateCommand(ctx context.Context, c *CommandInfo) error {
	key := cmp.Or(c.Target, c.ID.String())
	if r.hasTenants {
		key = tenancy.Key(r.row.tenant, key)
	}
	partition := protocol.PartitionOf(key, len(r.checkpoints[relayName]))
	if r.relayed {
		err := r.tx.QueryRow(ctx, r.sql(relayDeadLetterSQL), relayName, r.consumers[relayName].version, key, c.sent()).Scan(&c.Letter)
		if err == nil {
			c.Where = flow.WhereSetAside
		}
		if !errors.Is(err, pgx.ErrNoRows) {
			return err
		}
	}
	position, examined, err := r.searchOutbox(ctx, c, dispatcherName, partition)
	switch {
	case err != nil:
		return err
	case position == 0 && examined == maxSearched: // the command is further back in the queue than the search reached
		c.Where, c.Behind = flow.WhereOutbox, examined
	case position == 0:
	case r.relayed && position <= r.checkpoints[relayName][partition]:
		c.Where = flow.WherePublished
	case r.relayed:
		c.Where = flow.WhereOutbox
		_, _, err = r.searchOutbox(ctx, c, relayName, partition)
	default:
		c.Where = flow.WhereOutbox
	}
	return err
}

// searchOutbox looks for a command after a consumer's checkpoint. If it finds it, it records the command's position and
// the head of its partition in c. Otherwise position is 0.
func (r *inspection) searchOutbox(ctx context.Context, c *CommandInfo, consumer string, partition int) (position int64, examined int, err error) {
	head := partitionHead{consumer: consumer}
	err = r.tx.QueryRow(ctx, r.sql(searchOutboxSQL), partition, r.checkpoints[consumer][partition], maxSearched, c.ID).
		Scan(bulk.Into(&examined, &position, &c.Behind, &head.position, &head.commandType, &head.id, &head.recordedAt)...)
	if position != 0 {
		c.Position, c.head = eventstore.PositionAt(position).String(), head
	}
	return position, examined, err
}

var (
	// searchOutboxSQL counts from the first unfinished command, because the checkpoint may rest before finished ones.
	searchOutboxSQL = `
WITH q AS MATERIALIZED ` + eventlog.PartitionRowsSQL("o.first_position AS position, o.id, o.topic, o.type, o.recorded_at", "$1", "$2", "$3") + `
SELECT (SELECT count(*)::int FROM q), coalesce(f.position, 0),
       (SELECT count(*)::int FROM q WHERE q.topic = 'commands' AND q.position >= h.position AND q.position < f.position),
       coalesce(h.position::text, ''), coalesce(h.type, ''), h.id, h.recorded_at
  FROM (SELECT (SELECT q.position FROM q WHERE q.topic = 'commands' AND q.id = $4 ORDER BY q.position LIMIT 1) AS position) f
  LEFT JOIN LATERAL (
    SELECT * FROM (SELECT * FROM q WHERE q.topic = 'commands' AND q.position < f.position ORDER BY q.position OFFSET 0) m
     WHERE (SELECT o.finished_at FROM {schema}.operations o WHERE o.id = m.id) IS NULL
       AND coalesce((SELECT c.state FROM {schema}.saga_commands c WHERE c.command = m.id), 'sent') = 'sent'
     ORDER BY m.position LIMIT 1) h ON true`

	relayDeadLetterSQL = `
SELECT l.letter FROM (` + parking.OpenSQL + `) l WHERE l.consumer = $1 AND l.version = $2 AND l.topic = 'commands' AND l.sequence = $3
   AND l.recorded_at <= $4 ORDER BY l.position LIMIT 1`
)

// whereText describes the delivery state as a predicate, such as "is in the outbox at position 77, queued or already
// running". The text is safe for a terminal.
func (c CommandInfo) whereText(now time.Time) string {
	at := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return " at " + formatTime(t)
	}
	why := ""
	if c.Code != "" || c.Reason != "" {
		why = " (" + joinReason(sanitize(c.Code, 60), sanitize(c.Reason, 300)) + ")"
	}
	switch c.Where {
	case flow.WhereOutbox:
		if c.WaitsFor != "" {
			return c.waitText()
		}
		if c.inTable() {
			return describeWait(queue.Running)
		}
		text := "is in the outbox"
		if c.Position != "" {
			text += " at position " + c.Position
		}
		if c.Behind > 0 {
			text += " behind " + formatCount(c.Behind, "other command")
		}
		return text + ", " + c.describeQueued()
	case flow.WherePublished:
		return "is published (position " + c.Position + "), and is " + c.describeQueued()
	case flow.WhereRunning:
		if c.Failures > 0 && c.WaitsFor != "" && c.WaitsFor != string(queue.ForRetry) {
			return fmt.Sprintf("has failed %s%s; attempt %d %s", formatTimes(c.Failures), why, c.Failures+1, c.waitText())
		}
		if c.Failures > 0 {
			return fmt.Sprintf("has failed %s%s; attempt %d is due%s", formatTimes(c.Failures), why, c.Failures+1, at(c.RetryAt))
		}
		return "has been running since " + formatSince(c.StartedAt, now)
	case flow.WhereDone:
		if c.Answer != "" {
			return "was executed" + at(c.FinishedAt) + ", and answered as " + c.Answer
		}
		return "was executed" + at(c.FinishedAt)
	case flow.WhereRefused:
		return "was refused" + at(c.FinishedAt) + why
	case flow.WhereExpired:
		return "has expired" + at(c.FinishedAt) + why
	case flow.WhereFailed:
		return "was given up by the dispatcher" + at(c.FinishedAt) + why
	case flow.WhereSetAside:
		return "cannot be published because of dead letter " + c.Letter.String()
	}
	return "has left the outbox, and its result is unknown"
}

// describeQueued describes a command that is in the outbox without a result. A start leaves no record, and checkpoints
// lag, so the command is known not to have started only if no dispatcher has ever run.
func (c CommandInfo) describeQueued() string {
	text := "waiting for the dispatcher"
	switch {
	case c.head.consumer == relayName:
		text = "waiting for the relay"
	case c.dispatcher.live > 0:
		return "queued or already running"
	}
	if c.dispatcher.name != "" {
		text += " (it may have started earlier)"
	}
	return text
}
