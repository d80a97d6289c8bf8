package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/names"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/ops/scheduleadmin"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/viewcheck"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// commandResult collects the waiting commands of one type.
type commandResult struct {
	Part
	owner names.Owner
	cause string // why the first command is stranded
}

// snapshot returns the options of a transaction that reads instances and waiting commands.
func (r *run) snapshot() pgx.TxOptions {
	return pgsql.SnapshotTxOf(pgsql.Tables(r.Schema, "events", "outbox", "segments", "operations", "queued_commands", "failed_commands",
		"sagas", "saga_commands", "saga_history", "saga_inputs", "timers")...)
}

// commands decodes every command that has yet to reach its handler.
func (r *run) commands(ctx context.Context) (parts []Part, _ error) {
	results := map[string]*commandResult{}
	err := pgx.BeginTxFunc(ctx, r.Pool, r.snapshot(), func(tx pgx.Tx) error {
		return shapecheck.EachWaitingCommand(ctx, tx, r.Schema, r.Tenant, func(c shapecheck.WaitingCommand) error {
			if results[c.Type] == nil {
				owner := r.Owners[names.Name{Kind: names.Command, Name: c.Type}]
				results[c.Type] = &commandResult{Part: Part{Kind: "command", Name: c.Type}, owner: owner}
			}
			return r.checkCommand(results[c.Type], c)
		})
	})
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(results)) {
		parts = append(parts, results[name].describe(r.Accept))
	}
	return parts, nil
}

func (r *run) checkCommand(result *commandResult, c shapecheck.WaitingCommand) error {
	if result.owner == names.AnotherProgram {
		return nil
	}
	result.Checked++
	cause := "this type has no handler"
	if result.owner == names.ThisRelease {
		_, err := inner.Of(r.Bus).CheckStored(c.Type, c.ContentType, c.Data)
		if err == nil || viewcheck.IsMissingKey(err) {
			return err
		}
		cause = "a command cannot be read: " + causeOf(err, personal.IsEnvelope(c.Data))
	}
	result.affect(c.Name)
	result.cause = cmp.Or(result.cause, cause)
	return nil
}

func (c *commandResult) describe(accept []string) Part {
	switch {
	case c.owner == names.AnotherProgram:
		c.omit("its waiting commands, which another program handles")
	case c.Affected == 0:
		c.Summary = "the handler can read " + count(c.Checked, "waiting command")
	default:
		slices.Sort(c.Keys)
		c.Summary = fmt.Sprintf("%d of %d waiting commands are stranded%s; %s", c.Affected, c.Checked, c.examples(), c.cause)
		c.flag(commandStranded, "keep a handler that reads them until they have finished or are cancelled", accept)
	}
	return c.Part
}

// backlogsSQL counts the open firings of each job, and the open dead letters of each inbox and consumer of a saga. $1 is a
// tenant or empty. The first column is a [names.Kind].
var backlogsSQL = `
SELECT 'job', f.job, count(*) FROM (` + scheduleadmin.OpenRunsSQL + `) f WHERE $1::text IN ('', f.tenant) GROUP BY f.job
UNION ALL ` + lettersSQL(registry.Saga) + `
UNION ALL ` + lettersSQL(registry.Inbox) + `
 ORDER BY 1, 2`

func lettersSQL(kind registry.Kind) string {
	return `
SELECT '` + string(kind) + `', l.consumer, count(*) FROM (` + parking.OpenSQL + `) l
 WHERE $1 IN ('', l.tenant) AND (l.consumer, l.version) IN (` + registry.RegisteredSQL(kind) + `) GROUP BY l.consumer`
}

// backlogs reports the jobs, inboxes, sagas and reactors that have unfinished work, and that no program registers.
func (r *run) backlogs(ctx context.Context) (parts []Part, _ error) {
	var name names.Name
	var n int64
	rows, _ := r.Pool.Query(ctx, pgsql.Expand(backlogsSQL, r.Schema), r.Tenant)
	_, err := pgx.ForEachRow(rows, []any{&name.Kind, &name.Name, &n}, func() error {
		code := inboxStranded
		noun := "dead letter"
		remedy := "register it until they are redriven or discarded"
		switch name.Kind {
		case names.Saga:
			name.Name, _ = registry.SagaOf(name.Name)
			code = sagaStranded
		case names.Job:
			code = jobStranded
			noun = "unfinished firing"
			remedy = "register it, or run `" + safetext.Command("daybook schedule remove %s --reason WHY", name.Name) + "`"
		}
		if r.Owners[name] == names.Nobody {
			p := Part{Kind: string(name.Kind), Name: name.Name, Checked: n, Affected: n, Summary: "is not registered, but has " + count(n, noun)}
			p.flag(code, remedy, r.Accept)
			parts = append(parts, p)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("count firings and dead letters: %w", err)
	}
	return parts, nil
}
