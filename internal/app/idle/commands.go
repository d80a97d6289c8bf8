package idle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// This file has the part of WaitIdle that concerns the commands in the table queued_commands.

// hasWaitingCommands reports whether the table has a command. Call it after reading the dispatcher's checkpoint, because
// a command enters the table when the checkpoint passes it.
func (load *Workload) hasWaitingCommands(ctx context.Context) (waiting bool, err error) {
	if err := load.Background.QueryRow(ctx, pgsql.Expand("SELECT "+queue.AnySQL, load.Schema)).Scan(&waiting); err != nil {
		return false, fmt.Errorf("daybook: look for waiting commands: %w", err)
	}
	return waiting, nil
}

// describeRetry returns a clause that names the oldest command that is being retried. It returns "" if there is none, or
// if the database does not answer.
func (load *Workload) describeRetry(ctx context.Context) string {
	var found queue.Trouble
	b := &pgx.Batch{}
	table := queue.Table{Schema: load.Schema}
	table.SetClock(b, queue.Clock{})
	table.ReadTrouble(b, queue.Cursor{}, &found)
	if load.Pool.SendBatch(ctx, b).Close() != nil || found.Retrying == 0 {
		return ""
	}
	o := found.Oldest
	return fmt.Sprintf("; command %q %s is being retried: %s", o.Type, o.ID, personal.LoggableRetry(o.Data, o.Reason))
}

// maxNamedWaits limits the clauses of describeWaits.
const maxNamedWaits = 5

// describeWaits returns clauses that say what keeps commands from starting, apart from their retries. It returns "" if
// nothing does, or if the database does not answer.
func (load *Workload) describeWaits(ctx context.Context) string {
	waits, _ := queue.Table{Schema: load.Schema}.ReadWaits(ctx, load.Pool)
	var clauses []string
	for _, g := range waits.Groups {
		if clause := describeWait(g); clause != "" && len(clauses) < maxNamedWaits && !slices.Contains(clauses, "; "+clause) {
			clauses = append(clauses, "; "+clause)
		}
	}
	return strings.Join(clauses, "")
}

func describeWait(g queue.Group) string {
	switch g.Cause {
	case queue.ForTenant:
		return fmt.Sprintf("commands wait for the suspended or moving tenant %q", g.Tenant)
	case queue.ForResume:
		return fmt.Sprintf("the command type %q is paused: resume it with `daybook command resume`", g.Type)
	case queue.ForHandler:
		return fmt.Sprintf("commands %q wait for a process that has their handler", g.Type)
	case queue.ForBreaker:
		return fmt.Sprintf("commands %q wait for their open circuit breaker", g.Type)
	case queue.ForReceiver:
		return fmt.Sprintf("commands %q wait for a receiver that is down or slow", g.Type)
	case queue.ForBudget:
		return fmt.Sprintf("commands %q wait for their retry budget", g.Type)
	case queue.ForLimit:
		return fmt.Sprintf("commands %q wait for their bus.Limit", g.Type)
	}
	return ""
}

// explainCommands returns clauses that say what the waiting commands wait for. It leaves out their retries unless
// withRetry is set. ctx has already ended.
func (load *Workload) explainCommands(ctx context.Context, withRetry bool) (clauses string) {
	ctx, cancel := load.Latency.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if withRetry {
		clauses = load.describeRetry(ctx)
	}
	return clauses + load.describeWaits(ctx)
}
