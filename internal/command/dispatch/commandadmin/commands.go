// Package commandadmin lists, pauses, retries and cancels queued commands for the CLI and the console. It needs neither
// the application's code nor its encryption keys.
//
// An unfinished command has a row in the table of package queue, or is in the outbox after the dispatcher's checkpoint.
// A dispatcher copies each failed command to the table failed_commands. An action changes the command's row in either
// table at once. For a command without a row, it is a request, which the leading dispatcher applies.
package commandadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// The states by which commands are listed. Running includes the commands that wait for a retry.
const (
	Queued  = "queued"
	Running = "running"
	Failed  = "failed"
	// Finished selects the commands that have ended and wait for no operator, and Done those of them that succeeded.
	Finished = "finished"
	Done     = "done"
)

const defaultLimit = 50

// ErrNotFound means that the store has no trace of a command.
var ErrNotFound = errors.New("not found")

// Admin works on the commands of one store.
type Admin struct {
	// DB must be a pool, a connection or a transaction of pgx. The actions of operators commit, so they take no transaction.
	DB     pgsql.DB
	Schema string
}

// Command is the status of a queued command.
type Command struct {
	ID   uuid.UUID `json:"id"`
	Type string    `json:"type"`
	// Target is as it was sent, without the tenant.
	Target string `json:"target,omitempty"`
	Tenant string `json:"tenant,omitempty"`
	// State is Queued, Running or Failed. A finished command is done, refused, expired, cancelled or dismissed.
	State string `json:"state"`
	// Answer is "refused" or "failed" if a saga's command is done, and an event or an operator then gave its step that result.
	Answer string `json:"answer,omitempty"`
	// WaitsFor is set while the command is unfinished and does not run.
	WaitsFor Cause  `json:"waits_for,omitempty"`
	Code     string `json:"code,omitempty"`
	// Error is the latest error. It can quote the payload.
	Error string `json:"error,omitempty"`
	// Attempts counts the failed attempts.
	Attempts int `json:"attempts"`
	// Saga is the saga or reactor that sent the command. SagaKey is empty for a reactor.
	Saga          string `json:"saga,omitempty"`
	SagaKey       string `json:"saga_key,omitempty"`
	CorrelationID string `json:"correlation_id,omitempty"`
	// Requested is "retry" or "cancel" while that action waits for a dispatcher.
	Requested    string    `json:"requested,omitempty"`
	EnqueuedAt   time.Time `json:"enqueued_at"`
	FailingSince time.Time `json:"failing_since,omitzero"`
	// RetryAt is the time of the next attempt, if the command waits for one.
	RetryAt    time.Time `json:"retry_at,omitzero"`
	FinishedAt time.Time `json:"finished_at,omitzero"`

	position     int64 // of its latest copy
	kept         bool  // it has a row in failed_commands
	stored       bool  // it has a row in queued_commands
	keyUsed      bool
	pastDeadline bool
}

func (c *Command) scanTargets() []any {
	return []any{&c.ID, &c.Type, &c.Target, &c.State, &c.Answer, &c.Code, &c.Error, &c.Attempts, &c.Saga, &c.SagaKey, &c.CorrelationID, &c.Requested,
		&c.EnqueuedAt, &c.FailingSince, &c.RetryAt, &c.FinishedAt, &c.position, &c.kept, &c.stored, &c.keyUsed, &c.pastDeadline, &c.Tenant,
		&c.WaitsFor}
}

// Page lists failed and finished commands newest first, and unfinished ones oldest first.
type Page struct {
	Commands []Command `json:"commands"`
	// Next is empty on the last page. A page examines a limited number of commands, so it can be empty and have a Next.
	Next string `json:"next,omitempty"`
}

type cursor struct {
	Failed   bool
	Position int64
}

// List returns a page of commands.
func (a Admin) List(ctx context.Context, q Query) (Page, error) {
	const v = bulk.Validator("list commands")
	if q.ListsFinished() {
		return a.listFinished(ctx, v, q)
	}
	at, err := bulk.DecodeCursor(v, q.After, func(c cursor) bool { return q.State == "" || c.Failed == (q.State == Failed) })
	if err := cmp.Or(err, v.Limit(q.Limit), q.validate(v)); err != nil {
		return Page{}, err
	}
	at, q.Limit = cmp.Or(at, &cursor{Failed: q.State == "" || q.State == Failed}), cmp.Or(q.Limit, defaultLimit)
	page, err := a.list(ctx, q, *at)
	if err != nil || q.State != "" || !at.Failed || page.Next != "" {
		return page, err
	}
	if q.Limit -= len(page.Commands); q.Limit == 0 {
		page.Next = bulk.EncodeCursor(cursor{})
		return page, nil
	}
	rest, err := a.list(ctx, q, cursor{})
	return Page{append(page.Commands, rest.Commands...), rest.Next}, err
}

func (a Admin) list(ctx context.Context, q Query, at cursor) (page Page, err error) {
	s := bulk.Query{Order: "m.position"}
	var from string
	if at.Failed {
		s.Order = "m.position DESC"
		s.Seek(at.Position > 0, "m.position < %s", at.Position)
		from = failedSQL
	} else {
		from = unfinishedSQL(&s, q, at.Position)
		s.Filter(true, "o.finished_at IS NULL AND coalesce(s.state, 'sent') = 'sent'")
	}
	s.Residual = append(s.Residual, q.conditions(&s)...)
	sql := s.PageSQL(columnsSQL+", "+causeSQL, "("+from+") m"+joinsSQL, q.Limit)
	err = bulk.Tx{ReadOnly: true}.Run(ctx, a.DB.(bulk.DB), func(tx pgx.Tx) (err error) { // its settings prevent a scan of the outbox
		a.DB = tx
		page.Commands, page.Next, err = bulk.ReadPage(a.query(ctx, sql, s.Args...), q.Limit, (*Command).scanTargets,
			func(c Command) cursor { return cursor{at.Failed, c.position} })
		return err
	})
	if err != nil {
		return Page{}, fmt.Errorf("list commands: %w", err)
	}
	seen := map[uuid.UUID]bool{} // a command that was sent again is in the outbox twice
	page.Commands = slices.DeleteFunc(page.Commands, func(c Command) bool {
		duplicate := seen[c.ID]
		seen[c.ID] = true
		return duplicate
	})
	return page, nil
}

// unfinishedSQL selects the commands after a position that one page may examine. It skips the rows of the queue that
// cannot match, because that is much cheaper than the joins of a page.
func unfinishedSQL(s *bulk.Query, q Query, after int64) string {
	page := s.Bind(" WHERE m.position > %s", after)
	limit := fmt.Sprint(" ORDER BY m.position LIMIT ", bulk.MaxScanned, ")")
	q.Code = "" // these need the operations
	q.Error = ""
	return "(SELECT * FROM (" + storedSQL + ") m" + page + " AND " + q.conditions(s).String() + limit +
		" UNION ALL (SELECT * FROM (" + unreadSQL + ") m" + page + limit
}

// Get returns a command in any state, or [ErrNotFound].
func (a Admin) Get(ctx context.Context, id uuid.UUID) (Command, error) {
	found, err := bulk.Collect(a.query(ctx, getSQL, id.String()), (*Command).scanTargets)
	if err != nil {
		return Command{}, fmt.Errorf("read command %s: %w", id, err)
	} else if len(found) == 0 {
		return Command{}, fmt.Errorf("command %s: %w: it may have finished long ago; see `daybook command list`", id, ErrNotFound)
	}
	return found[0], nil
}

// Failures summarizes the failed commands that wait for an operator. Sagas report their own commands.
type Failures struct {
	Count int
	// Oldest is the time of the earliest failure.
	Oldest time.Time
	Newest Command
}

// Failures summarizes the failed commands that are kept.
func (a Admin) Failures(ctx context.Context) (Failures, error) {
	found, err := bulk.Collect(a.query(ctx, failuresSQL), func(f *Failures) []any { return append(f.Newest.scanTargets(), &f.Count, &f.Oldest) })
	if err != nil {
		return Failures{}, fmt.Errorf("count failed commands: %w", err)
	} else if len(found) == 0 {
		return Failures{}, nil
	}
	return found[0], nil
}

// query plans each statement with its arguments. An error is reported by the returned rows.
func (a Admin) query(ctx context.Context, sql string, args ...any) pgx.Rows {
	rows, _ := a.DB.Query(ctx, pgsql.Expand(sql, a.Schema), append([]any{pgx.QueryExecModeExec}, args...)...)
	return rows
}

func (a Admin) exec(ctx context.Context, sql string, args ...any) error {
	_, err := pgsql.ReadCommitted(a.DB).Exec(ctx, pgsql.Expand(sql, a.Schema), args...)
	return err
}

// AnswerSQL is [Command.Answer] for a row s of the table saga_commands, or null. An entry of the history concerns the
// command that its step had sent last.
const AnswerSQL = `(
  SELECT h.kind FROM {schema}.saga_history h
   WHERE s.state = 'done' AND s.direction = 'do' AND h.saga = s.saga AND h.key = s.key AND h.run = s.run AND h.step = s.step
     AND h.kind IN ('refused', 'failed') AND (h.event IS NOT NULL OR h.actor <> '')
     AND s.intent = (SELECT count(*) FROM {schema}.saga_history x
                      WHERE x.saga = h.saga AND x.key = h.key AND x.run = h.run AND x.entry < h.entry AND x.step = h.step AND x.kind = 'sent')
   ORDER BY h.entry LIMIT 1)`

const (
	checkpointSQL = `coalesce(` + registry.DispatcherCheckpointSQL + `, 0)`

	// failedSQL, storedSQL and unreadSQL are the sources of the rows m. failed_at is null unless the command is kept. The
	// columns from stored on describe a row of the queue, whose position stored is. They call no volatile function, so
	// that the planner merges them into the outer query.
	failedSQL = `SELECT id, position, type, key, correlation_id, recorded_at, failed_at, attempts, key_used, tenant, ` + retriedSQL + `,
       ` + notStoredSQL + ` FROM {schema}.failed_commands`
	storedSQL = `
SELECT q.id, q.position, q.type, q.key, q.correlation_id, q.recorded_at, NULL::timestamptz AS failed_at, q.failures AS attempts, false AS key_used, q.tenant,
       ` + retriedSQL + `, q.position AS stored, NOT q.behind AND (q.claimed_until > now()) IS TRUE AS running, q.cancelled,
       CASE WHEN q.failures > 0 AND NOT q.cancelled AND (q.claimed_until > now()) IS NOT TRUE THEN q.due_at END AS retry_at
  FROM {schema}.queued_commands q`
	unreadSQL = `
SELECT id, first_position AS position, type, key, correlation_id, recorded_at, NULL::timestamptz AS failed_at, 0 AS attempts, false AS key_used, tenant,
       ` + retriedSQL + `, ` + notStoredSQL + `
  FROM {schema}.outbox WHERE topic = 'commands' AND data IS NOT NULL AND first_position > ` + checkpointSQL + `
   AND (SELECT true FROM {schema}.queued_commands q WHERE q.position = first_position) IS NULL`
	retriedSQL   = `position('` + HeaderRetried + `'::bytea IN headers) > 0 AS retried`
	notStoredSQL = `NULL::bigint AS stored, false AS running, false AS cancelled, NULL::timestamptz AS retry_at`

	joinsSQL = `
  LEFT JOIN LATERAL (SELECT * FROM {schema}.operations WHERE id = m.id LIMIT 1) o ON true
  LEFT JOIN LATERAL (SELECT * FROM {schema}.saga_commands WHERE command = m.id LIMIT 1) s ON true`

	stateSQL = `CASE WHEN m.failed_at IS NOT NULL THEN 'failed'
            WHEN o.state = 'failed' AND o.code = '` + CodeCancelled + `' THEN 'cancelled'
            WHEN o.state = 'failed' AND (SELECT true FROM {schema}.command_actions a WHERE a.command = m.id AND a.action = 'dismiss' LIMIT 1) THEN 'dismissed'
            WHEN o.finished_at IS NULL AND s.state <> 'sent' THEN s.state
            WHEN m.stored IS NOT NULL AND o.finished_at IS NULL THEN CASE WHEN m.running OR m.attempts > 0 THEN 'running' ELSE 'queued' END
            WHEN o.state <> 'accepted' THEN o.state ELSE 'queued' END`
)

var (
	// targetSQL is the target of the row m as it was sent. A command without one has its ID as its key.
	targetSQL = `coalesce(nullif(` + tenantsql.TrimKeySQL(`(CASE WHEN `+tenantsql.HasTenantsSQL+` THEN m.tenant END)`, "m.key") + `, m.id::text), '')`

	// In columnsSQL, the tenant of a finished command is only known from its saga or its operation.
	columnsSQL = `m.id::text, m.type, ` + targetSQL + `, ` + stateSQL + `, coalesce(` + AnswerSQL + `, ''),
       coalesce(o.code, s.code, ''), coalesce(o.reason, s.reason, ''), greatest(o.failures, m.attempts),
       coalesce(s.saga, ''), CASE WHEN s.run > 0 THEN s.key ELSE '' END, m.correlation_id,
       CASE WHEN m.cancelled THEN 'cancel'
            ELSE coalesce((SELECT min(a.action) FROM {schema}.command_actions a WHERE a.command = m.id AND a.result = '' AND o.finished_at IS NULL), '') END,
       coalesce(o.accepted_at, m.recorded_at), o.failing_since, CASE WHEN m.stored IS NOT NULL THEN m.retry_at WHEN o.finished_at IS NULL THEN o.retry_at END,
       coalesce(m.failed_at, o.finished_at), m.position, m.failed_at IS NOT NULL, m.stored IS NOT NULL,
       m.key_used OR coalesce(o.state <> 'failed', false), coalesce(o.deadline < now(), false),
       CASE WHEN m.position <= 0 AND ` + tenantsql.HasTenantsSQL + ` THEN coalesce(substring(coalesce(o.scope, s.key) FROM '^([^/]*)/'), '') ELSE m.tenant END`

	// getSQL searches only the newest rows of the outbox for a finished command, because no index has the ID. Of several
	// copies, it describes the first in the queue.
	getSQL = `
SELECT ` + columnsSQL + `, ` + causeSQL + ` FROM (
  SELECT id, max(position) OVER () AS position, type, key, correlation_id, recorded_at, failed_at, attempts, key_used, tenant, stored, running, cancelled, retry_at
    FROM (` + failedSQL + ` WHERE id = $1::uuid
      UNION ALL SELECT * FROM (` + storedSQL + ` UNION ALL ` + unreadSQL + `) m
                 WHERE id = $1::uuid AND NOT EXISTS (SELECT FROM {schema}.operations WHERE id = $1::uuid AND finished_at IS NOT NULL)
      UNION ALL SELECT command, 0, type, target, '', sent_at, NULL, 0, false, '', false, ` + notStoredSQL + ` FROM {schema}.saga_commands WHERE command = $1::uuid
      UNION ALL SELECT id, -1, type,
                       coalesce((SELECT e.key FROM ` + recentMessagesSQL + ` e WHERE finished_at IS NOT NULL AND e.id = $1::uuid AND e.topic = 'commands' LIMIT 1), stream),
                       '', accepted_at, NULL, 0, false, CASE WHEN ` + tenantsql.HasTenantsSQL + ` THEN ` + tenantsql.OwnerSQL("scope") + ` ELSE '' END,
                       false, ` + notStoredSQL + ` FROM {schema}.operations WHERE id = $1::uuid) m
   ORDER BY m.failed_at IS NULL, m.stored, m.position DESC LIMIT 1) m` + joinsSQL

	failuresSQL = `
SELECT ` + columnsSQL + `, '', n.* FROM (` + failedSQL + ` ORDER BY position DESC LIMIT 1) m` + joinsSQL + `,
       (SELECT count(*), min(failed_at) FROM {schema}.failed_commands) n`
)
