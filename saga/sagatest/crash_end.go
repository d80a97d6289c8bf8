package sagatest

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/outbox/commands"
	"github.com/daybook-go/daybook/saga"
)

// faultySender is a [saga.Sender] that duplicates or withholds commands, as the run's disturbance requires.
type faultySender struct {
	r *crashRun

	mu    sync.Mutex
	inner *commands.SagaSender
}

var _ saga.Sender = (*faultySender)(nil)

func (fs *faultySender) setInner(s *commands.SagaSender) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.inner = s
}

func (fs *faultySender) current() *commands.SagaSender {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.inner
}

func (fs *faultySender) Schema() string { return fs.current().Schema() }

func (fs *faultySender) Prepare(ctx context.Context, to string, payload any) (flow.Command, error) {
	return fs.current().Prepare(ctx, to, payload)
}

func (fs *faultySender) Replies(name string) (saga.Source, func(eventstore.RecordedEvent) (flow.Reply, error), error) {
	source, decode, err := fs.current().Replies(name)
	return fs.r.delaySource(source, repliesConsumer), decode, err
}

func (fs *faultySender) Enqueue(ctx context.Context, tx pgx.Tx, name string, meta []eventstore.Metadata, list []flow.Command) error {
	d := fs.r.fault
	var sent []flow.Command
	var sentMeta []eventstore.Metadata
	for i, c := range list {
		if d.withhold && c.Step == d.lateStep && c.Direction == flow.Do {
			continue // redeliverCommands sends it after the instance has ended
		}
		sent, sentMeta = append(sent, c), append(sentMeta, meta[i])
		if d.duplicateAll || d.duplicateStep == c.Step {
			sent, sentMeta = append(sent, c), append(sentMeta, meta[i])
		}
	}
	if len(sent) == 0 {
		return nil
	}
	return fs.current().Enqueue(ctx, tx, name, sentMeta, sent)
}

// The two consumers of a saga.
const (
	eventsConsumer  = "events"
	repliesConsumer = "replies"
)

// delaySource wraps the source of the slow consumer. Before each page, that consumer then waits up to maxDelay for the
// other one to catch up.
func (r *crashRun) delaySource(s saga.Source, consumer string) saga.Source {
	if r.fault.slowConsumer != consumer {
		return s
	}
	other := "saga-" + r.def.Name()
	if consumer == eventsConsumer {
		other += "-replies"
	}
	return delayedSource{s, func(ctx context.Context) {
		r.poll(ctx, maxDelay, func() bool {
			return r.queryInt("SELECT coalesce(min(floor), 0) FROM daybook.segments WHERE consumer = $1", other) >= r.safeHead(ctx)
		})
	}}
}

// delayedSource calls wait before it reads a page.
type delayedSource struct {
	saga.Source
	wait func(context.Context)
}

func (w delayedSource) ReadPage(ctx context.Context, after eventstore.Position, f eventstore.Filter, limit int) (eventstore.Page, error) {
	w.wait(ctx)
	return w.Source.ReadPage(ctx, after, f, limit)
}

// settle waits until the run is idle. If a command is withheld, it first expires the deadline of that step.
func (r *crashRun) settle(ctx context.Context) {
	r.t.Helper()
	if r.fault.withhold {
		r.expireDeadline(ctx, r.fault.lateStep)
	}
	r.awaitIdle(ctx)
}

// awaitIdle waits until the instance has ended, every command has a result and every consumer has caught up.
func (r *crashRun) awaitIdle(ctx context.Context) {
	r.t.Helper()
	idle := r.poll(ctx, runTimeout, func() bool { return r.t.Failed() || r.queryInt(unsettledSQL, r.safeHead(ctx)) == 0 })
	if r.t.Failed() || !idle {
		r.t.Fatalf("sagatest: the saga did not finish:\n%s", r.report())
	}
}

// safeHead returns the position that the consumers must reach.
func (r *crashRun) safeHead(ctx context.Context) int64 {
	head, err := r.world.Store.SafeHead(ctx)
	if err != nil && ctx.Err() == nil { // errors are expected in a killed process
		r.t.Errorf("sagatest: %v", err)
	}
	return head.Ordinal()
}

// unsettledSQL counts unfinished work: a missing or active instance, commands without a result, blocked keys and
// consumers behind position $1.
const unsettledSQL = `SELECT CASE WHEN EXISTS (SELECT FROM daybook.sagas) THEN 0 ELSE 1 END
  + (SELECT count(*) FROM daybook.sagas WHERE ended_at IS NULL)
  + (SELECT count(*) FROM daybook.saga_commands WHERE replied_at IS NULL AND NOT closed)
  + (SELECT count(*) FROM daybook.parked)
  + (SELECT count(*) FROM daybook.segments g JOIN daybook.consumers c USING (consumer, version) WHERE c.kind IN ('saga', 'dispatcher') AND g.floor < $1)`

// disturbAfterEnd injects the faults that follow the end of the instance, and waits until the run is idle again.
func (r *crashRun) disturbAfterEnd(ctx context.Context) {
	r.t.Helper()
	d := r.fault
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
	rows, err := r.world.Pool.Query(ctx, `SELECT command, step, direction, intent, coalesce(undoes, '00000000-0000-0000-0000-000000000000'), type, target,
		content_type, data FROM daybook.saga_commands ORDER BY sent_at, command`)
	r.must("read the commands", err)
	list, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (c flow.Command, err error) {
		err = row.Scan((*[16]byte)(&c.ID), &c.Step, &c.Direction, &c.Intent, (*[16]byte)(&c.Undoes), &c.Type, &c.Target, &c.ContentType, &c.Data)
		return c, err
	})
	r.must("read the commands", err)
	err = pgx.BeginFunc(ctx, r.world.Pool, func(tx pgx.Tx) error {
		return r.sender.current().Enqueue(ctx, tx, r.def.Name(), make([]eventstore.Metadata, len(list)), list)
	})
	r.must("send the commands again", err)
	r.world.Store.Wake()
}

// readResult returns the outcome of an idle run, and calls Crashes.Check.
func (r *crashRun) readResult(ctx context.Context) (got result) {
	r.t.Helper()
	err := r.world.Pool.QueryRow(ctx, "SELECT state FROM daybook.sagas WHERE saga = $1 ORDER BY run DESC LIMIT 1", r.def.Name()).Scan(&got.state)
	r.must("read the state", err)
	if n := r.queryInt("SELECT count(*) FROM daybook.sagas"); n != 1 {
		r.t.Errorf("sagatest: got %d saga runs, want 1", n)
	}
	effects := r.scenario.Effects
	if effects == nil {
		effects = formatEvents
	}
	got.effects, err = effects(ctx, r.world)
	r.must("read the effects", err)
	slices.Sort(got.effects)
	// A step whose command was executed but whose answer was a refusal has nothing to undo.
	rows, err := r.world.Pool.Query(ctx, `SELECT step || ' (intent ' || intent || ')' FROM daybook.saga_commands d WHERE direction = 'do' AND state = 'done'
		AND NOT EXISTS (SELECT FROM daybook.saga_commands u WHERE u.undoes = d.command AND u.state = 'done')
		AND NOT EXISTS (SELECT FROM daybook.saga_history h WHERE h.kind = 'refused' AND h.step = d.step)`)
	r.must("list the steps that were not undone", err)
	got.notUndone, err = pgx.CollectRows(rows, pgx.RowTo[string])
	r.must("list the steps that were not undone", err)
	if r.scenario.Check != nil {
		if err := r.scenario.Check(ctx, r.world, got.state); err != nil {
			r.t.Errorf("sagatest: Check: %v\n%s", err, r.report())
		}
	}
	return got
}

// formatEvents is the default of Crashes.Effects.
func formatEvents(ctx context.Context, w World) (lines []string, err error) {
	for e, err := range w.Store.ReadAll(ctx, eventstore.Position{}, eventstore.Filter{}) {
		if err != nil {
			return nil, err
		}
		if e.Data, _, err = personal.Reveal(e.Data); err != nil { // ciphertext differs in every run
			return nil, err
		}
		lines = append(lines, fmt.Sprintf("%s %s %q", e.Stream, e.Type, e.Data))
	}
	return lines, nil
}

// report returns the instance's explanation and history, for a failure message.
func (r *crashRun) report() string {
	var key, history string
	ctx := context.Background()
	if err := r.world.Pool.QueryRow(ctx, "SELECT key FROM daybook.sagas LIMIT 1").Scan(&key); err != nil {
		return "no instance has started"
	}
	e, err := saga.Explain(ctx, r.world.Pool, r.def.Name(), key)
	if err != nil {
		return err.Error()
	}
	err = r.world.Pool.QueryRow(ctx, "SELECT string_agg(kind || ' ' || step || ' ' || text, E'\\n' ORDER BY run, entry) FROM daybook.saga_history").Scan(&history)
	if err != nil {
		return e.Sentence + "\n" + err.Error()
	}
	return e.Sentence + "\n" + history
}
