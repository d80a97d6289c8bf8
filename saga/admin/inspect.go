package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/timers"
)

// The most history entries, commands and timers that an explanation holds.
const (
	maxEntries  = 500
	maxCommands = 100
	maxTimers   = 100
)

// The most commands of items, and the most timers, that an inspection reads. Each item has its own, and its problems
// depend on them.
const (
	maxItemCommands = 2000
	maxTimersRead   = 2500 // an instance has up to 1,000 steps, and a step up to two timers
)

// inspection holds the facts about one instance, read in one transaction.
type inspection struct {
	settings
	tx  pgx.Tx
	now time.Time

	row         instanceRow
	progress    flow.Progress
	nesting     flow.Nesting // nil without children
	history     []Entry
	commands    []CommandInfo
	timers      []TimerInfo
	deadLetters []deadLetter // the dead letters that are related to the instance
	actions     []ActionInfo

	// Facts shared by all instances of the saga.
	hasTenants     bool
	consumers      map[string]consumerStatus
	missingVersion int // the newest version, if only processes that lack it are running
	allDeadLetters []deadLetter
	lastDrawn      int64              // the last position that the log has handed out
	relayed        bool               // whether a relay publishes the commands
	checkpoints    map[string][]int64 // checkpoints by consumer and partition
}

// instanceRow is a row of the table sagas.
type instanceRow struct {
	saga, key                     string
	run, runs, version            int
	kind, state                   string
	stuck, stuckStep, stuckText   string
	stuckSince                    time.Time
	pausedAt                      time.Time
	pausedBy, pausedWhy, awaits   string
	progress                      []byte
	startedBy                     uuid.UUID
	tenant, correlation           string
	tenantPaused                  bool
	held                          int
	firstInput                    string // the kind of the first buffered input
	startedAt, changedAt, endedAt time.Time
	waitsSince, retriesSince      time.Time // indexed columns by which List finds overdue and retrying steps
}

// inspect starts an inspection by reading the facts that all instances of a saga share.
func (o settings) inspect(ctx context.Context, tx pgx.Tx, saga string) (*inspection, error) {
	r := &inspection{settings: o, tx: tx, row: instanceRow{saga: saga}}
	var partitions int
	err := tx.QueryRow(ctx, o.sql(`SELECT clock_timestamp(), `+eventlog.PartitionsSQL+`, `+tenantsql.HasTenantsSQL)).
		Scan(&r.now, &partitions, &r.hasTenants)
	if err != nil {
		return nil, err
	}
	r.now = cmp.Or(o.at.UTC(), r.now.UTC())
	if err := r.readConsumers(ctx, partitions); err != nil {
		return nil, err
	}
	if err := r.readMissingVersion(ctx); err != nil {
		return nil, err
	}
	return r, r.readDeadLetters(ctx)
}

func (r *inspection) readInstance(ctx context.Context, key string) error {
	r.row.key = key
	err := r.scanRow(r.tx.QueryRow(ctx, r.sql(instanceSQL), r.row.saga, key, r.run))
	if errors.Is(err, pgx.ErrNoRows) {
		return r.notFound(ctx, key)
	}
	if err != nil {
		return err
	}
	b := &pgx.Batch{}
	r.queueFacts(b)
	r.queueHistory(b)
	b.Queue(r.sql(actionsSQL), r.row.saga, key, r.row.run).Query(r.scanActions)
	if err := r.tx.SendBatch(ctx, b).Close(); err != nil {
		return err
	}
	r.matchDeadLetters()
	return r.locateCommands(ctx)
}

func (r *inspection) queueFacts(b *pgx.Batch) {
	b.Queue(r.sql(commandsSQL), r.row.saga, r.row.key, r.row.run, maxCommands, maxItemCommands).Query(r.scanCommands)
	names := timers.Prefix(flow.TimerPrefix(flow.Ref{Key: r.row.key, Run: r.row.run}))
	b.Queue(r.sql(timersSQL), store.TimerQueue(r.row.saga), names.First, names.End, maxTimersRead).Query(r.scanTimers)
}

// queueHistory needs the instance's row.
func (r *inspection) queueHistory(b *pgx.Batch) {
	sql := historySQL
	if slices.ContainsFunc(r.progress.Steps, func(s flow.Step) bool { return r.isItem(s.Name) }) {
		sql = itemHistorySQL
	}
	b.Queue(r.sql(sql), r.row.saga, r.row.key, r.row.run, maxEntries).Query(r.scanHistory)
}

func (r *inspection) scanRow(row pgx.Row) error {
	i := &r.row
	err := row.Scan(bulk.Into(&i.run, &i.runs, &i.version, &i.kind, &i.state,
		&i.stuck, &i.stuckStep, &i.stuckText, &i.stuckSince, &i.pausedAt, &i.pausedBy, &i.pausedWhy, &i.awaits, &i.progress, &i.startedBy,
		&i.tenant, &i.correlation, &i.held, &i.startedAt, &i.changedAt, &i.endedAt, &i.waitsSince, &i.retriesSince, &i.firstInput, &i.tenantPaused)...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(i.progress, &r.progress); err != nil && json.Unmarshal(i.progress, &r.progress.Steps) != nil {
		return fmt.Errorf("decode the progress of %q: %w", i.key, err)
	}
	r.nesting = flow.NestingOf(r.progress.Extra)
	return nil
}

var instanceSQL = `
SELECT s.run, (SELECT m.run FROM {schema}.sagas m WHERE m.saga = $1 AND m.key = $2 ORDER BY m.run DESC LIMIT 1), s.version, s.kind, s.state,
       s.stuck, s.stuck_step, s.stuck_text, s.stuck_since, s.paused_at, s.paused_by, s.paused_why, s.awaits, s.progress,
       s.started_by, s.tenant, s.correlation_id, s.held, s.started_at, s.changed_at, s.ended_at,
       s.waits_since, s.retries_since,
       coalesce((SELECT i.kind FROM {schema}.saga_inputs i WHERE s.held > 0 AND i.saga = s.saga AND i.key = s.key AND i.run = s.run ORDER BY i.input LIMIT 1), ''),
       ` + tenantsql.StateSQL("s.tenant") + ` NOT IN ('', 'active', 'draining')
  FROM {schema}.sagas s WHERE s.saga = $1 AND s.key = $2 AND ($3 = 0 OR s.run = $3) ORDER BY (s.ended_at IS NULL) DESC, (s.stuck <> '') DESC, s.run DESC LIMIT 1`

func (r *inspection) notFound(ctx context.Context, key string) (err error) {
	missing := &NoInstanceError{Saga: r.row.saga, Key: r.short(key), Run: r.run}
	r.row.key = key
	r.matchDeadLetters() // the start event may be a dead letter
	for _, l := range r.deadLetters {
		missing.Letters = append(missing.Letters, l.ID)
	}
	rows, _ := r.tx.Query(ctx, r.sql(nearbyKeysSQL), r.row.saga, key)
	if missing.Keys, err = pgx.CollectRows(rows, pgx.RowTo[string]); err == nil && len(missing.Keys) == 0 {
		missing.Sagas, err = r.sagaNames(ctx, r.tx, 10)
	}
	missing.Keys = slices.DeleteFunc(missing.Keys, func(key string) bool { return !tenancy.Owns(r.tenant, key) })
	for n, key := range missing.Keys {
		missing.Keys[n] = r.short(key)
	}
	return cmp.Or[error](err, missing)
}

const nearbyKeysSQL = `
SELECT DISTINCT k.key FROM (
  (SELECT s.key FROM {schema}.sagas s WHERE s.saga = $1 AND s.key < $2 ORDER BY s.key DESC, s.run DESC LIMIT 2)
  UNION ALL
  (SELECT s.key FROM {schema}.sagas s WHERE s.saga = $1 AND s.key >= $2 ORDER BY s.key, s.run LIMIT 2)) k ORDER BY 1`

// sagaNames returns the names of the sagas that have instances. It uses a skip scan.
func (o settings) sagaNames(ctx context.Context, tx pgx.Tx, limit int) ([]string, error) {
	rows, _ := tx.Query(ctx, o.sql(sagaNamesSQL), limit)
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

const sagaNamesSQL = `
WITH RECURSIVE n AS (
  (SELECT s.saga FROM {schema}.sagas s ORDER BY s.saga LIMIT 1)
  UNION ALL
  SELECT x.saga FROM n, LATERAL (SELECT s.saga FROM {schema}.sagas s WHERE s.saga > n.saga ORDER BY s.saga LIMIT 1) x)
SELECT saga FROM n LIMIT $1`

func (r *inspection) scanHistory(rows pgx.Rows) (err error) {
	r.history, err = bulk.Collect(rows, func(h *Entry) []any {
		return []any{&h.Entry, &h.At, &h.Kind, &h.Step, &h.Text, &h.Event, &h.Position, &h.Actor, &h.Reason}
	})
	slices.Reverse(r.history)
	return err
}

const historyColumns = `h.entry, h.at, h.kind, h.step, h.text, h.event, coalesce(nullif(h.position, 0)::text, ''), h.actor, h.reason`

const historySQL = `
SELECT ` + historyColumns + ` FROM {schema}.saga_history h
 WHERE h.saga = $1 AND h.key = $2 AND h.run = $3 ORDER BY h.entry DESC LIMIT $4`

// itemHistorySQL limits the routine entries of items apart from the others. They would otherwise push out the entries that
// say why the instance compensates.
const itemHistorySQL = `
SELECT ` + historyColumns + ` FROM (
  SELECT x.*, row_number() OVER (PARTITION BY strpos(x.step, ':') > 0 AND x.kind NOT IN ('timer', 'refused', 'failed') ORDER BY x.entry DESC) AS nth
    FROM {schema}.saga_history x WHERE x.saga = $1 AND x.key = $2 AND x.run = $3) h
 WHERE h.nth <= $4 ORDER BY h.entry DESC`

func (r *inspection) scanTimers(rows pgx.Rows) (err error) {
	prefix := flow.TimerPrefix(flow.Ref{Key: r.row.key, Run: r.row.run})
	r.timers, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (t TimerInfo, err error) {
		err = row.Scan(bulk.Into(&t.Name, &t.DueAt, &t.visible, &t.Does, &t.SetAt, &t.Attempts, &t.Owner, &t.Error, &t.id)...)
		t.Name = strings.TrimPrefix(t.Name, prefix)
		if t.FreeAt = t.visible; t.FreeAt.Sub(t.DueAt) > timers.Never/2 {
			t.FreeAt = time.Time{}
		}
		return t, err
	})
	return err
}

// timersSQL reads by name and sorts by due time afterwards, which is cheap because an instance has few timers.
const timersSQL = `
SELECT k.* FROM (
  SELECT t.name, t.due_at, t.visible_at, t.does, t.set_at, t.attempts, t.owner, t.error, t.id FROM {schema}.timers t
   WHERE t.queue = $1 AND t.name >= $2 AND t.name < $3 ORDER BY t.name LIMIT $4) k
 ORDER BY k.due_at, k.name`

func (r *inspection) scanActions(rows pgx.Rows) (err error) {
	r.actions, err = bulk.Collect(rows, func(a *ActionInfo) []any {
		return []any{&a.Plan, &a.Action, &a.Step, &a.Actor, &a.Reason, &a.State, &a.Result, &a.At, &a.DoneAt, &a.NoEffect}
	})
	return err
}

const actionsSQL = `
SELECT p.plan, p.action, p.step, p.actor, p.reason, CASE WHEN i.state = 'open' AND p.state = 'cancelled' THEN 'cancelled' ELSE i.state END,
       i.result, p.created_at, i.done_at, ` + noEffectSQL + `
  FROM {schema}.saga_plan_items i JOIN {schema}.saga_plans p ON p.plan = i.plan
 WHERE i.key = $2 AND i.run = $3 AND p.saga = $1 ORDER BY p.created_at, p.plan LIMIT 100`
