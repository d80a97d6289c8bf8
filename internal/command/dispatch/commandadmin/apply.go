package commandadmin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

const (
	// batchSize bounds the unfinished commands of one transaction, and so the time for which it holds the queue's lock.
	batchSize = 250
	// failedBatchSize is smaller, because a retry reads the payloads.
	failedBatchSize = 100
)

// Options configure [Admin.Apply].
type Options struct {
	Actor, Reason string
	// Rate limits the commands per second. 0 means no limit.
	Rate float64
	// Expect, if not 0, is the number of commands that the operator has confirmed. If more are selected by now, nothing
	// is changed.
	Expect int
	// Progress, if set, gets the number of commands that have been reached, after each batch.
	Progress func(commands int)
}

// Apply retries or cancels the commands of a selection that still match, in small transactions. After an error, it
// returns the action as far as it got; a new selection has the remaining commands.
//
// Failed commands are queued again in the order in which they were first sent. Unfinished ones are taken newest first,
// so that a cancellation never frees the way for a later command that is selected too.
func (a Admin) Apply(ctx context.Context, s Selection, o Options) (Action, error) {
	v := bulk.Validator(s.Action + " commands")
	if err := cmp.Or(checkOperator(v, o.Actor, o.Reason), v.Plan("Options", "commands", o.Rate, o.Expect)); err != nil {
		return Action{}, err
	}
	if o.Expect > 0 && s.Commands > 0 {
		var err error
		if s, err = a.Select(ctx, s.Action, s.query, s.Through); err != nil {
			return Action{}, err
		}
	}
	if err := cmp.Or(s.CheckEmpty(), bulk.Confirmed(s.Commands, o.Expect, "commands")); err != nil {
		return Action{}, fmt.Errorf("%s: %w: %w", v, ErrRefused, err)
	}
	r := run{Admin: a, Selection: s, options: o, began: time.Now()}
	err := a.send(ctx, func(b *pgx.Batch) {
		a.queueAction(b, &r.record, beginSQL, s.query.Type, s.Action, o.Actor, o.Reason, s.query.Tenant, s.Filter)
	})
	if err != nil {
		return Action{}, fmt.Errorf("%s: %w", v, err)
	}
	for _, step := range []func(context.Context) error{r.applyToFailed, r.applyToUnfinished, r.end} {
		if err := step(ctx); err != nil {
			return r.record, fmt.Errorf("%s: stopped after %d of %d: %w", v, r.record.Commands, s.Commands, err)
		}
	}
	return r.record, nil
}

// CheckEmpty returns an error that explains why the selection has no command, or nil if it has one.
func (s Selection) CheckEmpty() error {
	switch {
	case s.Commands > 0:
		return nil
	case len(s.LeftOut) > 0:
		return fmt.Errorf("no command to %s (%s); left out: %s", s.Action, s.Filter, s.LeftOutText())
	}
	return fmt.Errorf("no failed or unfinished command matches (%s)", s.Filter)
}

// run is one call of [Admin.Apply].
type run struct {
	Admin
	Selection
	options Options
	began   time.Time
	record  Action // as it was last committed
}

// size returns the number of commands in a batch, so that it has those of about one second at most.
func (r *run) size(most int) int {
	if rate := r.options.Rate; rate > 0 && rate < float64(most) {
		return max(int(rate), 1)
	}
	return most
}

// pace waits until the rate allows another batch.
func (r *run) pace(ctx context.Context) error {
	if r.options.Rate > 0 {
		backoff.Sleep(ctx, time.Duration(float64(r.record.Commands)/r.options.Rate*float64(time.Second))-time.Since(r.began))
	}
	return ctx.Err()
}

func (r *run) committed(record Action) {
	r.record = record
	if r.options.Progress != nil {
		r.options.Progress(record.Commands)
	}
}

func (r *run) end(ctx context.Context) error {
	var record Action
	err := r.send(ctx, func(b *pgx.Batch) { r.queueAction(b, &record, countSQL, r.record.ID.String(), 0, "ended") })
	if err == nil {
		r.record = record
	}
	return err
}

func (r *run) applyToFailed(ctx context.Context) error {
	all, err := r.selectedFailures(ctx, r.Selection, nil)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(all, r.size(failedBatchSize)) {
		if err := r.pace(ctx); err != nil {
			return err
		}
		var record Action
		err := bulk.Tx{LockTimeout: lockTimeout}.Run(ctx, r.DB.(bulk.DB), func(tx pgx.Tx) (err error) {
			record, err = r.applyToFailedBatch(ctx, tx, batch)
			return err
		})
		if err != nil {
			return err
		}
		r.committed(record)
	}
	return nil
}

// applyToFailedBatch takes the locks of single actions, and skips the commands that such an action has taken meanwhile.
func (r *run) applyToFailedBatch(ctx context.Context, tx pgx.Tx, batch []string) (Action, error) {
	a := Admin{DB: tx, Schema: r.Schema}
	if err := a.exec(ctx, `SELECT pg_advisory_xact_lock(hashtextextended($1 || id, 0)) FROM unnest($2::text[]) id ORDER BY id`, lockPrefix, batch); err != nil {
		return Action{}, err
	}
	ids, err := a.selectedFailures(ctx, r.Selection, batch)
	if err != nil || len(ids) == 0 {
		return r.record, err
	}
	owners, err := pgx.CollectRows(a.query(ctx, `SELECT DISTINCT tenant FROM {schema}.failed_commands WHERE id = ANY ($1::text[]::uuid[])`, ids), pgx.RowTo[string])
	if err == nil {
		err = tenantsql.CheckFrozen(ctx, tx, a.Schema, owners...)
	}
	if err != nil {
		return Action{}, err
	}
	if r.Action == "retry" {
		if err = a.exec(ctx, recordFailedSQL, r.record.ID.String(), ids, "retry", "queued"); err == nil {
			err = a.requeue(ctx, tx, ids)
		}
	} else if err = a.exec(ctx, recordFailedSQL, r.record.ID.String(), ids, "dismiss", "dismissed"); err == nil {
		err = a.exec(ctx, `DELETE FROM {schema}.failed_commands WHERE id = ANY ($1::text[]::uuid[])`, ids)
	}
	if err != nil {
		return Action{}, err
	}
	return a.readAction(ctx, countSQL, r.record.ID.String(), len(ids), "begun")
}

// selectedFailures returns the IDs of a selection's failed commands, in the order in which they were first sent. If among
// is not nil, it considers only those. [Admin.Clean] bounds their number.
func (a Admin) selectedFailures(ctx context.Context, s Selection, among []string) (ids []string, err error) {
	var args bulk.Query
	failed := s.sources()[0]
	args.Seek(true, "m.position BETWEEN %s::bigint AND %s::bigint", s.first, s.Through)
	args.Seek(among != nil, "m.id = ANY (%s::text[]::uuid[])", among)
	sql := `SELECT m.id::text FROM (` + failed.rows + `) m WHERE ` + args.Indexed.String() + ` AND ` + s.query.conditions(&args).String() +
		` AND ` + failed.obstacle + ` = '' ORDER BY ` + enqueuedSQL + `, m.position`
	return pgx.CollectRows(a.query(ctx, sql, args.Args...), pgx.RowTo[string])
}

// target is an unfinished command that is selected.
type target struct {
	id, commandType, tenant string
	position                int64
	stored                  bool
}

func (r *run) applyToUnfinished(ctx context.Context) error {
	if r.Commands == r.Failed {
		return nil
	}
	for through := r.Through; through >= r.first; {
		if err := r.pace(ctx); err != nil {
			return err
		}
		found, next, err := r.selectedUnfinished(ctx, r.Selection, through, r.size(batchSize))
		if err == nil && len(found) > 0 {
			err = r.applyToUnfinishedBatch(ctx, found)
		}
		if err != nil {
			return err
		}
		through = next
	}
	return nil
}

// applyToUnfinishedBatch changes the rows in the queue, and leaves a request for each command that had none.
func (r *run) applyToUnfinishedBatch(ctx context.Context, found []target) error {
	var ids, owners, unread, types, tenants []string
	var positions, unreadPositions []int64
	for _, c := range found {
		ids = append(ids, c.id)
		owners = append(owners, c.tenant)
		positions = append(positions, c.position)
		if !c.stored {
			unread = append(unread, c.id)
			unreadPositions = append(unreadPositions, c.position)
			types = append(types, c.commandType)
			tenants = append(tenants, c.tenant)
		}
	}
	var record Action
	err := r.changeQueue(ctx, func(b *pgx.Batch) {
		tenantsql.RefuseFrozen(b, r.Schema, owners...)
		r.queueAction(b, &record, countSQL, r.record.ID.String(), len(found), "begun")
		if len(unread) > 0 {
			b.Queue(pgsql.Expand(requestSQL, r.Schema), r.record.ID.String(), unread, unreadPositions, types, tenants)
		}
	}, func(b *pgx.Batch, t queue.Table) { changeRows(b, t, r.Action, ids, positions) })
	if err == nil {
		r.committed(record)
	}
	return err
}

// selectedUnfinished returns up to most of a selection's unfinished commands, from a position downwards, and the position
// at which to continue. It examines a limited number of commands, so it may return none.
func (a Admin) selectedUnfinished(ctx context.Context, s Selection, through int64, most int) (found []target, next int64, err error) {
	var args bulk.Query
	window := args.Bind(" WHERE m.position BETWEEN %s::bigint AND %s::bigint ORDER BY m.position DESC LIMIT %s::int)", s.first, through, batchSize)
	matches, sources := s.query.conditions(&args).String(), s.sources()
	part := func(from source) string {
		return `(SELECT m.id::text, m.type, m.tenant, m.position, m.stored IS NOT NULL, (` + matches + ` AND ` + from.obstacle + ` = '') IS TRUE FROM (` + from.rows + `) m` + window
	}
	type row struct {
		target
		selected bool
	}
	var examined []row
	b := &pgx.Batch{}
	b.Queue(plansSQL)
	b.Queue(pgsql.Expand(part(sources[1])+` UNION ALL `+part(sources[2])+` ORDER BY 4 DESC LIMIT $3::int`, a.Schema), args.Args...).Query(func(rows pgx.Rows) (err error) {
		examined, err = bulk.Collect(rows, func(r *row) []any {
			return []any{&r.id, &r.commandType, &r.tenant, &r.position, &r.stored, &r.selected}
		})
		return err
	})
	if err := a.DB.SendBatch(ctx, b).Close(); err != nil {
		return nil, 0, err
	}
	for _, r := range examined {
		if len(found) == most {
			break
		}
		next = r.position - 1
		if r.selected {
			found = append(found, r.target)
		}
	}
	return found, next, nil
}

// WaitForAll polls until a dispatcher has applied an action on a selection, and has ended the cancelled commands.
func (a Admin) WaitForAll(ctx context.Context, s Selection, action Action) error {
	_, err := bulk.Watch[bool]{
		Every: 250 * time.Millisecond, Progress: func(bool) string { return "" }, Ended: func(waits bool) bool { return !waits },
		Read: func(ctx context.Context) (waits bool, err error) {
			err = a.send(ctx, func(b *pgx.Batch) {
				b.Queue(pgsql.Expand(waitsSQL, a.Schema), action.ID.String(), s.Action == "cancel", s.Through, s.query.Type, s.query.Tenant).
					QueryRow(func(row pgx.Row) error { return row.Scan(&waits) })
			})
			return waits, err
		},
	}.Wait(ctx, true)
	return err
}

var beginSQL = `
INSERT INTO {schema}.command_actions AS a (command, position, type, action, actor, reason, result, tenant, selection)
VALUES ('` + uuid.Nil.String() + `', 0, $1, $2, $3, $4, 'begun', $5, $6) RETURNING ` + actionColumns

const (
	countSQL = `UPDATE {schema}.command_actions a SET commands = a.commands + $2::int, result = $3 WHERE a.id = $1::uuid RETURNING ` + actionColumns

	addPartsSQL     = `INSERT INTO {schema}.command_actions (command, position, type, tenant, action, result, actor, reason, part_of)`
	recordFailedSQL = addPartsSQL + `
SELECT f.id, f.position, f.type, f.tenant, $3, $4, a.actor, a.reason, a.id FROM {schema}.command_actions a, {schema}.failed_commands f
 WHERE a.id = $1::uuid AND f.id = ANY ($2::text[]::uuid[])`
	requestSQL = addPartsSQL + `
SELECT u.id::uuid, u.position, u.type, u.tenant, a.action, '', a.actor, a.reason, a.id
  FROM {schema}.command_actions a, unnest($2::text[], $3::bigint[], $4::text[], $5::text[]) u(id, position, type, tenant) WHERE a.id = $1::uuid`

	// In waitsSQL, line 4 is queue.Check, which holds every cancelled command.
	waitsSQL = `
SELECT EXISTS (SELECT FROM {schema}.command_actions a WHERE a.result = '' AND a.part_of = $1::uuid AND ` + resultSQL + ` = '')
    OR $2::boolean AND EXISTS (SELECT FROM {schema}.command_lanes l, LATERAL (
         SELECT FROM {schema}.queued_commands q WHERE q.type = l.type AND q.owner = l.owner AND q.line = 4 AND q.due_at IS NOT NULL
            AND (q.cancelled AND q.position <= $3::bigint AND $5::text IN ('', q.tenant)) IS TRUE LIMIT 1) q WHERE $4::text IN ('', l.type))`
)
