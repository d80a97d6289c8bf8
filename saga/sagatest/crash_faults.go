package sagatest

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/command/protocol"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/sagamanager"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// faultySender is a [sagamanager.Sender] that duplicates or withholds commands, as the run's disturbance requires.
// It is no [flow.StoreIdentifier], so the IDs of commands have no salt and are known in advance.
type faultySender struct {
	sagamanager.Sender
	r *crashRun
}

func (fs faultySender) Replies(name string) (sagamanager.Source, func(eventstore.RecordedEvent) (flow.Reply, error), error) {
	source, decode, err := fs.Sender.Replies(name)
	return fs.r.delaySource(source, repliesConsumer), decode, err
}

func (fs faultySender) Enqueue(ctx context.Context, tx pgx.Tx, name string, meta []eventstore.Metadata, list []flow.Command) error {
	d := fs.r.fault
	var sent []flow.Command
	var sentMeta []eventstore.Metadata
	for i, c := range list {
		if d.withhold && c.Step == d.lateStep && c.Direction == flow.Do {
			continue // redeliverCommands sends it after the instance has ended
		}
		sent, sentMeta = append(sent, c), append(sentMeta, meta[i])
		if d.duplicateAll || d.duplicateStep != "" && d.duplicateStep == c.Step {
			sent, sentMeta = append(sent, c), append(sentMeta, meta[i])
		}
	}
	if len(sent) == 0 {
		return nil
	}
	return fs.Sender.Enqueue(ctx, tx, name, sentMeta, sent)
}

// The two consumers of a saga.
const (
	eventsConsumer  = "events"
	repliesConsumer = "replies"
)

// delaySource wraps the source of the slow consumer. Before each page, that consumer then waits up to maxDelay for the
// other one to catch up.
func (r *crashRun) delaySource(s sagamanager.Source, consumer string) sagamanager.Source {
	if r.fault.slowConsumer != consumer {
		return s
	}
	other := store.EventsConsumer(r.def.Name())
	if consumer == eventsConsumer {
		other = store.RepliesConsumer(r.def.Name())
	}
	return delayedSource{s, func(ctx context.Context) {
		r.poll(ctx, maxDelay, func() bool { return r.floor(other) >= r.safeHead(ctx) })
	}}
}

type delayedSource struct {
	sagamanager.Source
	wait func(context.Context)
}

func (w delayedSource) Begin(ctx context.Context, db *pgxpool.Pool, ref consumer.Ref) (eventstore.Position, error) {
	if b, ok := w.Source.(consumer.Beginner); ok {
		return b.Begin(ctx, db, ref)
	}
	return eventstore.Position{}, nil
}

func (w delayedSource) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (protocol.Page, error) {
	w.wait(ctx)
	return w.Source.ReadPage(ctx, after, f, limit)
}

// disturbAfterEnd injects the faults that follow the end of the instance, and waits until the run is idle again.
func (r *crashRun) disturbAfterEnd(ctx context.Context) {
	r.t.Helper()
	d := r.fault
	if d.waitFault == answerLate && r.queryInt(stuckOnceSQL) == 0 { // otherwise the instance needed its answer to end
		r.answer(ctx, d.waitStep)
		r.awaitEvents(ctx)
		r.awaitIdle(ctx)
	}
	if d.cancelAt == afterEnd {
		for range 2 {
			r.cancel(ctx)
			r.awaitEvents(ctx)
			r.awaitIdle(ctx)
		}
	}
	if d.expireKeysAtEnd {
		r.expireKeys(ctx)
	}
	if d.redeliver || d.withhold {
		r.redeliverCommands(ctx)
		r.awaitIdle(ctx)
	}
	if d.rewind && len(d.crashAt) == 0 {
		r.rewind()
		r.awaitIdle(ctx)
	}
}

// expireKeys makes the store drop all idempotency keys and their outcomes.
func (r *crashRun) expireKeys(ctx context.Context) {
	for range 2 { // outcomes are stored in two generations
		if _, err := r.world.Pool.Exec(ctx, `SELECT daybook.turn_outcomes('1 second', (SELECT since + interval '1 day' FROM daybook.outcome_turn))`); err != nil {
			r.t.Errorf("sagatest: expire idempotency keys: %v", err)
		}
	}
}

// redeliverCommands sends all commands again, including withheld ones, as a broker or a redrive might.
func (r *crashRun) redeliverCommands(ctx context.Context) {
	r.t.Helper()
	rows, _ := r.world.Pool.Query(ctx, `SELECT command, step, direction, intent, coalesce(undoes, '00000000-0000-0000-0000-000000000000'), type, target,
		content_type, data FROM daybook.saga_commands ORDER BY sent_at, command`)
	list, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (c flow.Command, err error) {
		err = row.Scan((*[16]byte)(&c.ID), &c.Step, &c.Direction, &c.Intent, (*[16]byte)(&c.Undoes), &c.Type, &c.Target, &c.ContentType, &c.Data)
		return c, err
	})
	r.must("read the commands", err)
	err = pgx.BeginFunc(ctx, r.world.Pool, func(tx pgx.Tx) error {
		return dispatch.ForSagas(r.managerBus.Load(), r.store.Outbox()).Enqueue(ctx, tx, r.def.Name(), make([]eventstore.Metadata, len(list)), list)
	})
	r.must("send the commands again", err)
	r.store.Wake()
}

// reach counts a visit to a crash point, and injects the cancellation or the crash that the disturbance has for this
// visit. After a crash, it blocks until ctx ends.
func (r *crashRun) reach(ctx context.Context, process, point string) {
	r.mu.Lock()
	r.visitCounts[point]++
	now := moment{point, r.visitCounts[point]}
	r.mu.Unlock()
	if r.fault.cancelAt == now {
		r.cancel(ctx)
		r.awaitEvents(ctx)
	}
	if r.fault.crashAt[point] == now.visit {
		r.kill(process)
		<-ctx.Done()
	}
}

// reachCommand is reach for a point before or after a command.
func (r *crashRun) reachCommand(ctx context.Context, point string) {
	r.mu.Lock()
	if !slices.Contains(r.commandPoints, point) {
		r.commandPoints = append(r.commandPoints, point)
	}
	r.mu.Unlock()
	r.reach(ctx, dispatcherProcess, point)
}

// kill stops a process. The server terminates its connections first, so that no open transaction commits.
func (r *crashRun) kill(process string) {
	r.mu.Lock()
	stop := r.cancels[process]
	r.mu.Unlock()
	stop()
}

func (r *crashRun) terminateConnections(process string) {
	var n int
	err := r.world.Pool.QueryRow(context.Background(), `SELECT count(pg_terminate_backend(pid))::int FROM pg_stat_activity
		WHERE application_name = $1 AND datname = current_database()`, process).Scan(&n)
	if err != nil {
		r.t.Errorf("sagatest: terminate connections: %v", err)
	}
}

// rewind resets the checkpoints of the saga's consumers, so that all events and replies are delivered again.
func (r *crashRun) rewind() {
	ctx, st := context.Background(), store.Store{Saga: r.def.Name()}
	for _, ref := range []registry.Ref{st.Events(), st.Replies()} {
		err := pgx.BeginFunc(ctx, r.world.Pool, func(tx pgx.Tx) error {
			return errors.Join(registry.Fence(ctx, tx, ref), registry.Reset(ctx, tx, ref, eventstore.Position{}))
		})
		if err != nil {
			r.t.Errorf("sagatest: reset checkpoint: %v", err)
		}
	}
}

// delayCommand runs before each command. The slow step's command waits up to maxDelay for another command to start. The
// late step's command waits until its deadline has expired and compensation has begun.
func (r *crashRun) delayCommand(ctx context.Context, c *bus.Command) {
	r.mu.Lock()
	before := r.commandsStarted
	r.commandsStarted++
	r.mu.Unlock()
	if r.fault.name == baselineName {
		r.recordDeadline(c)
	}
	belongsTo := func(step string) bool { return step != "" && c.ID == r.firstCommandID(step) }
	switch {
	case belongsTo(r.fault.slowStep):
		r.poll(ctx, maxDelay, func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return r.commandsStarted > before+1
		})
	case belongsTo(r.fault.lateStep) && !r.fault.withhold:
		r.expireDeadline(ctx, r.fault.lateStep)
		// Wait for any undo. The undo of another step may come first, and is not executed until this command has
		// finished. That of another child may even precede the deadline.
		r.poll(ctx, runTimeout, func() bool {
			return r.queryInt("SELECT count(*) FROM daybook.saga_commands WHERE direction = 'undo'") > 0 &&
				(r.readProgress().Extra[flow.NestingExtra] == "" || !r.hasTimer(r.fault.lateStep+deadlineTimer))
		})
	}
}

func (r *crashRun) recordDeadline(c *bus.Command) {
	for _, step := range r.startedSteps() {
		if c.ID == r.firstCommandID(step) && r.hasTimer(step+deadlineTimer) {
			r.mu.Lock()
			r.deadlineSteps[step] = true
			r.mu.Unlock()
		}
	}
}

func (r *crashRun) hasDeadline(step string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.deadlineSteps[step]
}

// expireDeadline waits until the step has started, and advances the manager's clock past its deadline. The deadline may
// be gone by then, because the refusal of a parallel step cancels it.
func (r *crashRun) expireDeadline(ctx context.Context, step string) {
	r.poll(ctx, runTimeout, func() bool { return slices.Contains(r.startedSteps(), step) })
	r.advanceClock(step + deadlineTimer)
}

// firstCommandID returns the ID of a step's first command.
func (r *crashRun) firstCommandID(step string) [16]byte {
	return flow.CommandID(r.ref(), step, flow.Do, 1)
}
