package e2e_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/saga"
	"github.com/daybook-go/daybook/saga/sagatest"
)

// errandApp is an App whose handlers and clock wait for the test.
type errandApp struct {
	*daybooktest.App
	t           *testing.T
	gate        *workGate
	definitions []saga.Definition
	elapsed     atomic.Int64 // since sagatest.StartedAt, in nanoseconds
	appended    int64        // the position of the test's last event
	decided     map[uuid.UUID]bool
	instances   map[string]*errandInstance // by key
}

// errandInstance is what the App did with the inputs of one key.
type errandInstance struct {
	definition saga.Definition
	begun      errandBegun
	ref        flow.Ref // of its latest run
	commands   []errandCommand
	answered   []uuid.UUID // the commands that have caused an event
	trace      []errandInput
}

// errandCommand is a command that the history lists.
type errandCommand struct {
	id     uuid.UUID
	step   string
	undo   bool
	intent int

	call     string    // the name under which a scenario sends it, if it is a call
	previous uuid.UUID // the ID of the intent before
}

func (c errandCommand) String() string {
	if c.undo {
		return fmt.Sprintf("%s.undo#%d", c.step, c.intent)
	}
	return fmt.Sprintf("%s#%d", c.step, c.intent)
}

// errandOutcome is the reaction of an instance to one input.
type errandOutcome struct {
	sent  []errandCommand
	state flow.State
	stuck string
	data  any
}

func startErrandApp(t *testing.T) *errandApp {
	a := &errandApp{
		t: t, gate: &workGate{works: map[uuid.UUID]*heldWork{}}, decided: map[uuid.UUID]bool{}, instances: map[string]*errandInstance{},
	}
	a.definitions = append(a.gate.processes(), a.gate.flows()...)
	cfg := daybook.Config{Clock: a.now, Logger: slog.New(slog.DiscardHandler)}
	cfg.Commands.Workers = 1024 // each held handler occupies one
	cfg.Commands.Attempts = 1
	cfg.Commands.Timeout = time.Hour
	a.App = daybooktest.Start(t, cfg, func(app *daybook.App) {
		daybook.Handle(app, "work.do", a.gate.handle, bus.WithoutKey(), bus.CallsOut())
		app.Sagas(a.definitions...)
	})
	return a
}

func (a *errandApp) now() time.Time { return sagatest.StartedAt.Add(time.Duration(a.elapsed.Load())) }

func (a *errandApp) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

func (a *errandApp) append(stream eventstore.StreamID, event any, cause uuid.UUID) {
	e, err := errandEvents.Encode(event)
	a.must(err)
	if cause != uuid.Nil {
		e.Metadata.CausationID = cause.String()
	}
	result, err := a.Store().Append(a.t.Context(), eventstore.To(stream, eventstore.AnyVersion, e))
	a.must(err)
	a.appended = result.Token.Marks()[0].Position.Ordinal()
}

// decide lets the handler of a command return err.
func (a *errandApp) decide(c errandCommand, err error) {
	w := a.gate.started(c.id)
	w.err = err
	close(w.decided)
	a.decided[c.id] = true
}

func (a *errandApp) holds(id uuid.UUID) bool { return a.gate.started(id) != nil && !a.decided[id] }

// wasReplaced reports whether c is an undo that never ran, because a late answer closed it and another followed.
func (a *errandApp) wasReplaced(c errandCommand) bool {
	return c.undo && c.id != uuid.Nil && a.gate.started(c.id) == nil && livetest.QueryValue[bool](a.t, a.Pool, `
SELECT EXISTS (SELECT FROM daybook.saga_commands c JOIN daybook.saga_commands later USING (saga, key, run, step, direction, undoes)
                 JOIN daybook.saga_history h USING (saga, key, run, step)
                WHERE c.command = $1 AND c.closed AND later.intent > c.intent AND h.kind = 'late')`, c.id)
}

// storedWork returns what the handler of c would have received.
func (a *errandApp) storedWork(c errandCommand) *heldWork {
	w := new(heldWork)
	for _, data := range livetest.QueryColumn[[]byte](a.t, a.Pool, "SELECT data FROM daybook.saga_commands WHERE command = $1 AND type = 'work.do'", c.id) {
		var payload doWork
		a.must(eventstore.Msgpack.Unmarshal(data, &payload))
		w.payload = payload
	}
	return w
}

// advance moves the clock, and lets the App react at each due time.
func (a *errandApp) advance(d time.Duration) {
	for end := a.now().Add(d); a.now().Before(end); a.awaitRest() {
		var next time.Time
		a.must(a.Pool.QueryRow(a.t.Context(), "SELECT least(min(due_at), $1) FROM daybook.timers WHERE queue LIKE 'saga:%'", end).Scan(&next))
		a.elapsed.Store(int64(next.Sub(sagatest.StartedAt)))
	}
}

// unfinishedSQL lists, in one snapshot, the commands without a result. A row without an ID stands for unprocessed events
// up to position $1, or for timers that are due at $2.
const unfinishedSQL = `
SELECT command, target, direction = 'undo' FROM daybook.saga_commands WHERE replied_at IS NULL
UNION ALL SELECT NULL, c.consumer, false FROM daybook.consumers c LEFT JOIN daybook.segments g USING (consumer, version)
 WHERE c.consumer = ANY ($3) AND coalesce(g.floor, 0) < $1
UNION ALL SELECT NULL, name, false FROM daybook.timers WHERE queue LIKE 'saga:%' AND due_at <= $2`

// awaitRest waits until the App can do nothing without the test: each unfinished command is held, or is an undo behind
// one that is.
func (a *errandApp) awaitRest() {
	type work struct {
		ID     uuid.UUID
		Target string
		Undo   bool
	}
	var consumers []string
	for _, d := range a.definitions {
		consumers = append(consumers, registry.SagaConsumer(d.Name()))
	}
	var active []work
	livetest.Eventually(a.t, "the App rests", func() bool {
		rows, _ := a.Pool.Query(a.t.Context(), unfinishedSQL, a.appended, a.now(), consumers)
		all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[work])
		a.must(err)
		active = slices.DeleteFunc(slices.Clone(all), func(w work) bool {
			behind := func(other work) bool { return other.Target == w.Target && a.holds(other.ID) }
			return a.holds(w.ID) || w.Undo && !a.decided[w.ID] && slices.ContainsFunc(all, behind)
		})
		return len(active) == 0
	}, func() string { return fmt.Sprintf("active: %v", active) })
}

// latestRunsSQL reads the latest run of each key, with the entries of its history that send a command.
const latestRunsSQL = `
SELECT DISTINCT ON (key) key, run, state, stuck, data, content_type, progress,
       array(SELECT h.step FROM daybook.saga_history h WHERE (h.saga, h.key, h.run) = (s.saga, s.key, s.run) AND h.kind IN ('sent', 'undo') ORDER BY h.entry),
       array(SELECT h.kind FROM daybook.saga_history h WHERE (h.saga, h.key, h.run) = (s.saga, s.key, s.run) AND h.kind IN ('sent', 'undo') ORDER BY h.entry)
  FROM daybook.sagas s WHERE version > 0 ORDER BY key, run DESC`

// observe adds the outcome to the last input of each instance.
func (a *errandApp) observe() {
	a.awaitRest()
	var key, contentType string
	var run int
	var data, progress []byte
	var steps, kinds []string
	var got errandOutcome
	rows, _ := a.Pool.Query(a.t.Context(), latestRunsSQL)
	_, err := pgx.ForEachRow(rows, []any{&key, &run, &got.state, &got.stuck, &data, &contentType, &progress, &steps, &kinds}, func() error {
		in := a.instances[key]
		if run != in.ref.Run {
			in.ref.Run = run
			in.commands = nil
		}
		parts, invalid := flow.PartsOf(in.definition)
		var restored flow.Instance
		err := errors.Join(invalid, parts.Machine.Restore(&restored, data, contentType, progress))
		in.ref.Salt = uuid.MustParse(restored.Extra[flow.SaltExtra])
		known := len(in.commands)
		for n := known; n < len(steps); n++ {
			c := in.nextCommand(steps[n], kinds[n] == "undo")
			c.call = c.step
			if s := restored.Step(c.step); s != nil && s.Item != "" {
				name, _ := flow.SplitItem(c.step)
				c.call = saga.Item(name, s.Item)
			}
			in.commands = append(in.commands, c)
		}
		last := &in.trace[len(in.trace)-1]
		last.outcome = errandOutcome{append(last.outcome.sent, in.commands[known:]...), got.state, got.stuck, restored.Data}
		return err
	})
	a.must(err)
}

func (in *errandInstance) nextCommand(step string, undo bool) errandCommand {
	c := errandCommand{step: step, undo: undo, intent: 1}
	for _, earlier := range in.commands {
		if earlier.step == step && earlier.undo == undo {
			c.intent++
			c.previous = earlier.id
		}
	}
	direction := flow.Do
	switch {
	case undo:
		direction = flow.Undo
	case flow.IsFinalStep(step):
		direction = flow.End
	}
	c.id = flow.CommandID(in.ref, step, direction, c.intent)
	return c
}
