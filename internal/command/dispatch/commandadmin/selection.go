package commandadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// Selection counts the commands that match a filter, for a retry or a cancellation of them all.
type Selection struct {
	// Action is retry or cancel.
	Action string `json:"action"`
	Filter string `json:"filter"`
	// Commands counts the commands to which the action applies. Failed of them have failed for good.
	Commands int `json:"commands"`
	Failed   int `json:"failed"`
	// LeftOut counts the other matches.
	LeftOut []LeftOut `json:"left_out"`
	// Through is the position of the last of the commands. Later ones are never changed.
	Through int64 `json:"-"`

	query Query
	first int64
}

// LeftOut counts the matching commands to which an action does not apply for one reason.
type LeftOut struct {
	// Reason is saga, cancelled, running, not_failed, key_used, deadline or tenant.
	Reason   string `json:"reason"`
	Commands int    `json:"commands"`
}

var leftOutTexts = map[string]string{
	"saga":       "sent by a saga or reactor",
	"cancelled":  "being cancelled",
	"running":    "running",
	"not_failed": "without a failed attempt",
	"key_used":   "that may have taken effect",
	"deadline":   "past the deadline",
	"tenant":     "of a tenant that is not served",
}

// LeftOutText describes LeftOut, or is empty.
func (s Selection) LeftOutText() string {
	var parts []string
	for _, l := range s.LeftOut {
		parts = append(parts, fmt.Sprint(l.Commands, " ", leftOutTexts[l.Reason]))
	}
	return strings.Join(parts, ", ")
}

// Select counts the commands that match q, for the action retry or cancel. It ignores q.After and q.Limit. If through is
// not 0, it is the Through of an earlier selection, whose later commands are ignored too.
func (a Admin) Select(ctx context.Context, action string, q Query, through int64) (Selection, error) {
	v := bulk.Validator("select commands to " + action)
	if err := cmp.Or(v.That(action == "retry" || action == "cancel", "action", action, "is unknown", "use retry or cancel"), q.validate(v)); err != nil {
		return Selection{}, err
	}
	if q.ListsFinished() {
		return Selection{}, v.Invalid("state", q.State, "selects commands that have ended", "use queued, running or failed")
	}
	s := Selection{Action: action, Filter: q.String(), LeftOut: []LeftOut{}, query: q, first: math.MaxInt64}
	var args bulk.Query
	matching := args.Bind(" WHERE m.position <= %s::bigint AND ", cmp.Or(through, math.MaxInt64)) + q.conditions(&args).String()
	var parts []string
	for _, source := range s.sources() {
		parts = append(parts, `
SELECT `+source.obstacle+`, count(*), count(m.failed_at), min(m.position), max(m.position) FROM (`+source.rows+`) m`+matching+` GROUP BY 1`)
	}
	sql := `SELECT obstacle, sum(n)::bigint, sum(failed)::bigint, min(first), max(last) FROM (` + strings.Join(parts, "\nUNION ALL") + `) g(obstacle, n, failed, first, last)
 WHERE obstacle <> 'finished' GROUP BY 1 ORDER BY 2 DESC, 1`
	type group struct {
		LeftOut
		failed      int
		first, last int64
	}
	var groups []group
	err := a.readAll(ctx, func(a Admin) (err error) {
		groups, err = bulk.Collect(a.query(ctx, sql, args.Args...), func(g *group) []any { return []any{&g.Reason, &g.Commands, &g.failed, &g.first, &g.last} })
		return err
	})
	if err != nil {
		return Selection{}, fmt.Errorf("%s: %w", v, err)
	}
	for _, g := range groups {
		if g.Reason != "" {
			s.LeftOut = append(s.LeftOut, g.LeftOut)
			continue
		}
		s.Commands = g.Commands
		s.Failed = g.failed
		s.first = g.first
		s.Through = g.last
	}
	return s, nil
}

// Examples returns up to five of the newest commands of a selection.
func (a Admin) Examples(ctx context.Context, s Selection) ([]Command, error) {
	const most = 5
	ids, err := a.selectedFailures(ctx, s, nil)
	ids = ids[max(len(ids)-most, 0):]
	for through := s.Through; err == nil && through >= s.first && len(ids) < min(most, s.Commands); {
		var found []target
		found, through, err = a.selectedUnfinished(ctx, s, through, batchSize)
		for _, c := range found[:min(len(found), most-len(ids))] {
			ids = append(ids, c.id)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("select commands to %s: %w", s.Action, err)
	}
	examples := []Command{}
	for _, id := range ids {
		if c, err := a.Get(ctx, uuid.MustParse(id)); err == nil {
			examples = append(examples, c)
		} else if !errors.Is(err, ErrNotFound) {
			return nil, err
		}
	}
	return examples, nil
}

// source is where commands are found. obstacle is the reason why an action does not apply to its row m. It is empty if
// the action applies, and "finished" for a row that is not listed.
type source struct{ rows, obstacle string }

// sources returns the failed commands, the queue and the outbox. The obstacles agree with [Command.refusal].
func (s Selection) sources() [3]source {
	const sagaState = `(SELECT s.state FROM {schema}.saga_commands s WHERE s.command = m.id)`
	const ofSaga = `CASE WHEN ` + sagaState + ` IS NOT NULL THEN CASE ` + sagaState + ` WHEN 'sent' THEN 'saga' ELSE 'finished' END`
	failed := `''::text`
	stored := ofSaga + ` WHEN m.cancelled THEN 'cancelled'`
	unread := ofSaga + ` WHEN ` + operationSQL("o.finished_at") + ` IS NOT NULL THEN 'finished'
       WHEN (SELECT true FROM {schema}.command_actions a WHERE a.command = m.id AND (a.result = '' AND a.action = 'cancel' AND a.position >= m.position) IS TRUE LIMIT 1) THEN 'cancelled'`
	if s.Action == "retry" {
		failed = `CASE WHEN m.key_used OR ` + operationSQL("o.state <> 'failed'") + ` THEN 'key_used' WHEN ` + operationSQL("o.deadline < now()") + ` THEN 'deadline'
       WHEN ` + tenantsql.HasTenantsSQL + ` AND ` + tenantsql.StateSQL("m.tenant") + ` NOT IN ('active', 'draining') THEN 'tenant' ELSE '' END`
		stored += ` WHEN m.running THEN 'running' WHEN m.retry_at IS NULL THEN 'not_failed'`
		unread += ` WHEN ` + operationSQL("o.retry_at") + ` IS NULL THEN 'not_failed'`
	}
	return [3]source{{failedSQL, failed}, {storedSQL, stored + ` ELSE '' END`}, {unreadSQL, unread + ` ELSE '' END`}}
}
