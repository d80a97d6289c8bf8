package operations

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/command/dispatch/commandadmin"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/commands"
)

// Task is a queued command that calls another service. If that rejects it, the error quotes the command.
type Task struct {
	Name   string
	Person string `privacy:"subject"`
	Email  string `privacy:"personal"`
}

func (s *shop) handleTask(ctx context.Context, _ string, task Task) (bus.Reply, error) {
	commands.Progress(ctx, 0.5, "calling "+task.Email)
	if !s.outside.rejects(task.Name) {
		s.outside.record(tenantOf(ctx), "task "+task.Name, task.Email)
		return bus.Reply{}, nil
	}
	err := fmt.Errorf("cannot reach %s", task.Email)
	if strings.HasPrefix(task.Name, "bad for now") {
		return bus.Reply{}, bus.RetryAfter(time.Hour, err)
	}
	return bus.Reply{}, bus.Permanent(err)
}

// failedCommands has a command that has failed, and one that an operator has dismissed.
var failedCommands = feature{
	name:     "failed commands",
	register: func(s *shop) { daybook.Handle(s.App, "task", s.handleTask, bus.WithoutKey(), bus.CallsOut()) },
	fill: func(t *tenant) {
		t.enqueueTask("bad task")
		t.enqueueTask("bad and dismissed")
		t.catchUp()
		_, err := t.commandAdmin().Cancel(t.Context(), t.commands["bad and dismissed"], "operator", "ticket 3")
		t.must(err)
	},
	read: func(t *tenant) {
		t.noteOperation("bad task")
		t.noteOperation("bad and dismissed")
	},
	finish: func(t *tenant) { t.retryTask("bad task") },
}

// A pause applies to all tenants, so each tenant has a type of its own to pause.
type (
	FirstChore    Task
	NeighborChore Task
)

// chore returns the tenant's type that is paused, and a command of it.
func (t *tenant) chore() (commandType string, command any) {
	task := Task{t.mark(pausedTask), "ann", t.email("ann")}
	if t.name == firstTenant {
		return "chore.first", FirstChore(task)
	}
	return "chore.neighbor", NeighborChore(task)
}

const (
	heldBackTask    = "queued behind"
	pausedTask      = "queued while paused"
	stillPausedTask = "queued while paused, at the head of its target"
)

// queuedCommands has a finished command with an idempotency key, and three that the outbox no longer has: one that waits
// for its next attempt and its receiver, one behind it, and one of a paused type.
var queuedCommands = feature{
	name: "queued commands",
	register: func(s *shop) {
		daybook.Handle(s.App, "chore.first", func(ctx context.Context, id string, c FirstChore) (bus.Reply, error) {
			return s.handleTask(ctx, id, Task(c))
		}, bus.WithoutKey(), bus.CallsOut())
		daybook.Handle(s.App, "chore.neighbor", func(ctx context.Context, id string, c NeighborChore) (bus.Reply, error) {
			return s.handleTask(ctx, id, Task(c))
		}, bus.WithoutKey(), bus.CallsOut())
	},
	fill: func(t *tenant) {
		s := t.shop()
		commandType, chore := t.chore()
		livetest.Exec(t, s.pool, "INSERT INTO daybook.command_types (type, paused_at) VALUES ($1, now())", commandType)
		t.enqueueTask("bad for now")
		t.enqueue(heldBackTask, t.mark("bad for now"), Task{t.mark(heldBackTask), "ann", t.email("ann")})
		t.enqueue(pausedTask, t.mark("bad for now"), chore) // it cannot start before the dispatcher has seen the pause
		id, err := t.enqueueKeyed()
		t.must(err)
		t.commands["keyed"] = id
		t.commands[stillPausedTask] = t.commands[pausedTask]
		t.catchUp()
		livetest.Exec(t, s.pool, "DELETE FROM daybook.outbox WHERE first_position IN (SELECT position FROM daybook.queued_commands WHERE id = ANY ($1))",
			[]uuid.UUID{t.commands["bad for now"], t.commands[heldBackTask], t.commands[pausedTask]})
		livetest.Exec(t, s.pool, "UPDATE daybook.queued_commands SET aside_for = position WHERE id = $1", t.commands["bad for now"])
		// The shop sets Attempts, under which the dispatcher records no pause.
		livetest.Exec(t, t.shop().pool, "UPDATE daybook.operations SET pauses = 1, paused = '1 hour' WHERE id = $1", t.commands["bad for now"])
	},
	read: func(t *tenant) {
		const pauses = "SELECT pauses || ' of ' || paused FROM daybook.operations WHERE id = $1 AND finished_at IS NULL AND pauses > 0"
		for _, text := range livetest.QueryColumn[string](t, t.shop().pool, pauses, t.commands["bad for now"]) {
			t.note("requested pauses", text, nil)
		}
		for _, name := range []string{"bad for now", heldBackTask, pausedTask, "keyed"} {
			t.noteOperation(name)
		}
	},
	finish: func(t *tenant) {
		t.retryTask("bad for now")
		t.catchUp()
		t.noteOperation(stillPausedTask)
		commandType, _ := t.chore()
		livetest.Exec(t, t.shop().pool, "UPDATE daybook.command_types SET paused_at = NULL WHERE type = $1", commandType)
	},
	proceed: func(t *tenant) {
		id, err := t.enqueueKeyed()
		t.note("the same key gives the same operation", id == t.commands["keyed"], err)
	},
}

const taskScope = "tasks"

func (t *tenant) enqueueTask(name string) {
	t.enqueue(name, t.mark(name), Task{t.mark(name), "ann", t.email("ann")})
}

func (t *tenant) enqueue(name, target string, command any) {
	id, err := t.shop().Enqueue(t.ctx(), target, command, bus.InScope(taskScope))
	t.must(err)
	t.commands[name] = id
}

func (t *tenant) enqueueKeyed() (uuid.UUID, error) {
	return t.shop().Enqueue(t.ctx(), "keyed4", t.newDeposit("keyed4", "keyed and queued"), bus.InScope(taskScope), bus.WithKey(t.mark("queued")))
}

func (t *tenant) noteOperation(name string) {
	op, err := t.shop().Queue().Operation(t.ctx(), taskScope, t.commands[name])
	t.note("state of "+name, fmt.Sprint(op.State, " at version ", op.Version), err)
	if op.Reason != "" {
		t.note("error of "+name, op.Reason, nil)
	}
}

func (t *tenant) retryTask(name string) {
	t.outside.repair(t.mark(name))
	_, err := t.commandAdmin().Retry(t.Context(), t.commands[name], "operator", "ticket 3")
	t.note("retry accepted", err == nil, nil)
	if err == nil {
		livetest.Until(t, t.shop().pool, "the command ends", "SELECT finished_at IS NOT NULL FROM daybook.operations WHERE id = $1", t.commands[name])
	}
}

func (t *tenant) commandAdmin() commandadmin.Admin {
	return commandadmin.Admin{DB: t.shop().pool, Schema: "daybook"}
}
