package runtime

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/staging"
)

// Limits of the deciding phase of one transaction.
const (
	maxDeciding    = 64 // commands at once
	maxLocalEvents = 4000
	maxLocalBytes  = pagesize.Bytes / 2
	maxRounds      = 32 // see localStep.round
	budgetsPerTx   = 50 // the whole phase takes at most this many times Config.LocalBudget
)

// localStep is one command that runs in the saga's transaction.
type localStep struct {
	store.Command

	// after lists the steps whose answers its instance had when it sent the command.
	after []*localStep

	// The command's goroutine sets these fields before it reports to the decider.
	decided bool
	writes  []eventstore.Write // one for each stream that the command has used
	states  []any              // for stage.Command.Previous
	value   flow.CallResult    // zero unless the command declares a result

	// round orders the step's events in the log. Steps with one stream share its append in a round, so such a step gets a
	// later round than the steps that it comes after, unless they have the same stream.
	round int
	// index is that of the step's append in its round, if it has events.
	index int

	appended bool                     // the transaction has the events, and is about to commit
	result   *eventstore.AppendResult // set if the transaction has committed the events
}

// decider runs the deciding phase of one transaction.
type decider struct {
	t       *txn
	preview *txn // holds the copies of the instances
	ended   <-chan struct{}

	queues   map[string][]*localStep // by target; the first step of a queue is ready or running
	deferred map[string]bool         // the targets that have a deferred command, which later commands must follow
	ready    []*localStep
	running  map[*localStep]time.Time // when each started
	reports  chan *localStep

	decided       []*localStep // in an order in which each step follows those that it depends on
	lastOfStream  map[eventstore.StreamID]streamEnd
	states        *sync.Map // by stream; the commands read it
	ofInstance    map[store.ID][]*localStep
	events, bytes int
	began         time.Time
	timeLimit     time.Duration
	tried         map[string]bool // its keys are the command types that were started
}

// streamEnd describes a stream after the decided steps.
type streamEnd struct {
	round   int
	version eventstore.Version
}

func newDecider(t *txn, ended <-chan struct{}) *decider {
	return &decider{
		t: t, preview: t.fork(), ended: ended, queues: map[string][]*localStep{}, deferred: map[string]bool{},
		running: map[*localStep]time.Time{}, reports: make(chan *localStep, maxDeciding), states: new(sync.Map),
		lastOfStream: map[eventstore.StreamID]streamEnd{}, ofInstance: map[store.ID][]*localStep{}, tried: map[string]bool{},
	}
}

// decideAll runs commands until none is left or the time is up, and returns the steps that were decided.
func (d *decider) decideAll(ctx context.Context) []*localStep {
	d.offer(d.t, d.t.sends)
	if len(d.ready) == 0 {
		return nil
	}
	budget := d.t.pool.Load().Latency.Extend(d.t.cfg.LocalBudget)
	d.began = time.Now()
	d.timeLimit = min(budgetsPerTx*budget, d.t.maxLocalTime())
	end := d.began.Add(d.timeLimit)
	timer := time.NewTimer(budget)
	defer timer.Stop()
	for d.startReady(); len(d.running) > 0; d.startReady() {
		// Under load every command may be over its budget, so wait a little longer as long as some are finishing.
		timer.Reset(min(max(time.Until(d.lastStart().Add(budget)), budget/8), time.Until(end)))
		select {
		case step := <-d.reports:
			delete(d.running, step)
			d.finish(step)
		case <-timer.C:
			return d.decided
		case <-ctx.Done():
			return nil
		}
	}
	return d.decided
}

// share returns the part of the phase's tightest limit of size that decideAll has just used.
func (d *decider) share() float64 {
	if len(d.decided) == 0 {
		return 0
	}
	return max(float64(d.events)/maxLocalEvents, float64(d.bytes)/maxLocalBytes)
}

// lastStart returns when the most recent of the running commands started.
func (d *decider) lastStart() (last time.Time) {
	for _, began := range d.running {
		if began.After(last) {
			last = began
		}
	}
	return last
}

// offer queues the commands that can be local steps. from is the transaction that has their instances.
//
// Only the first attempt of a step qualifies, and only if it is an item or the single command that its instance sends.
// The answer to one member of a parallel group could end the others.
func (d *decider) offer(from *txn, sends []store.Command) {
	count := map[store.ID]int{}
	for _, c := range sends {
		count[c.From]++
	}
	for _, c := range sends {
		inst := from.instances[c.From]
		_, item := flow.SplitItem(c.Step)
		_, copyable := inst.machine.(flow.Copier)
		if !copyable || count[c.From] > 1 && item == "" || c.Again || c.Intent != 1 || c.Direction == flow.Undo || from.closed[c.ID] ||
			inst.state.State != flow.Running || len(inst.buffer) > 0 || d.deferred[c.PartitionKey] || !d.t.local.worthTrying(c.Type) {
			d.deferred[c.PartitionKey] = true
			continue
		}
		step := &localStep{Command: c, after: d.ofInstance[c.From]}
		if d.queues[c.PartitionKey] = append(d.queues[c.PartitionKey], step); len(d.queues[c.PartitionKey]) == 1 {
			d.ready = append(d.ready, step)
		}
	}
}

func (d *decider) startReady() {
	for len(d.ready) > 0 && len(d.running) < maxDeciding && d.events < maxLocalEvents && d.bytes < maxLocalBytes {
		d.start(d.ready[0])
		d.ready = d.ready[1:]
	}
}

// start dispatches a command on its own goroutine, which reports to the decider exactly once.
//
// A command that takes too long is not cancelled, because that would close the connection of its load. It runs on, and
// its events are discarded.
func (d *decider) start(step *localStep) {
	local, reports, ended, latest := d.t.local, d.reports, d.ended, d.states
	var reported atomic.Bool
	report := func() {
		local.deciding.Add(-1)
		reports <- step
	}
	staged := &stage.Command{ID: step.ID, Accepts: local.Accepts}
	staged.Previous = func(stream eventstore.StreamID) any {
		state, _ := latest.Load(stream)
		return state
	}
	staged.Append = func(writes []eventstore.Write, states []any, result any) (eventstore.AppendResult, error) {
		if reported.Swap(true) { // a middleware has called the handler again
			return eventstore.AppendResult{}, stage.ErrDeferred
		}
		if result != nil {
			step.value = flow.EncodeResult(result)
		}
		// A dispatcher reports a result that cannot be stored.
		step.decided, step.writes, step.states = step.value.Err == nil && len(step.value.Data) <= flow.MaxResult, writes, states
		report()
		if <-ended; !step.appended {
			return eventstore.AppendResult{}, stage.ErrDeferred
		}
		if step.result == nil {
			return eventstore.AppendResult{}, eventstore.ErrUnconfirmed
		}
		staged.Stored.Store(true)
		return *step.result, nil
	}
	command := staging.Command{
		ID: step.ID, Saga: d.t.name, Type: step.Type, Target: step.Target, ContentType: step.ContentType, Data: step.Data, Metadata: step.Metadata,
	}
	ctx, cancel := context.WithTimeout(stage.Offer(tenancy.AsWorker(*d.t.running.Load(), d.t.tenantOf(step.Metadata.Tenant)), staged), d.t.cfg.Timeout)
	d.running[step] = time.Now()
	d.tried[step.Type] = false
	local.deciding.Add(1)
	local.handlers.Add(1)
	go func() {
		defer local.handlers.Add(-1)
		defer cancel()
		defer func() {
			if !reported.Swap(true) {
				report()
			}
		}()
		growStack(0)
		local.Dispatch(ctx, command)
	}()
}

// growStack gives a new goroutine the stack that a command needs. Growing it deep inside the bus would copy every frame.
//
//go:noinline
func growStack(n int) byte {
	var frame [24 << 10]byte
	return frame[n]
}

// finish handles the report of a step: it lets a copy of the instance react, and queues the command that follows.
// The reaction gets an empty context, so that it starts no span.
func (d *decider) finish(step *localStep) {
	sent := len(d.preview.sends)
	if !step.decided || !d.place(step) || d.preview.applyStep(context.Background(), d.t, step, step.predictEvents(d.t.Now)) != nil {
		d.deferred[step.PartitionKey] = true
		delete(d.queues, step.PartitionKey)
		return
	}
	d.decided = append(d.decided, step)
	d.ofInstance[step.From] = append(d.ofInstance[step.From], step)
	d.events += max(1, step.countEvents()) // a step without events holds a goroutine too
	for n, w := range step.writes {
		d.lastOfStream[w.Stream] = streamEnd{step.round, versionBefore(w) + eventstore.Version(len(w.Events))}
		d.states.Store(w.Stream, step.states[n])
		for _, e := range w.Events {
			d.bytes += len(e.Data)
		}
	}
	queue := d.queues[step.PartitionKey][1:]
	if d.queues[step.PartitionKey] = queue; len(queue) > 0 {
		d.ready = append(d.ready, queue[0])
	}
	next := d.preview.sends[sent:]
	for n := range next {
		next[n].Metadata.Headers = step.Metadata.Headers // the trace context
	}
	d.offer(d.preview, next)
}

// place sets the round of a step, and reports whether the step fits after the decided ones. It may have been decided on an
// outdated version if commands with different targets address one aggregate.
func (d *decider) place(step *localStep) bool {
	for _, before := range step.after {
		if len(step.writes) != 1 || len(before.writes) == 1 && before.writes[0].Stream == step.writes[0].Stream {
			step.round = max(step.round, before.round)
		} else {
			step.round = max(step.round, before.round+1)
		}
	}
	for _, w := range step.writes {
		if end, used := d.lastOfStream[w.Stream]; used {
			if step.round = max(step.round, end.round); !w.Expected.Holds(end.version) {
				return false
			}
		}
	}
	return step.round < maxRounds
}

func versionBefore(w eventstore.Write) eventstore.Version {
	version, _ := w.Expected.Exact()
	return version
}

func (s *localStep) countEvents() (n int) {
	for _, w := range s.writes {
		n += len(w.Events)
	}
	return n
}

// predictEvents returns the step's events as far as they are known before the append. They have no position.
func (s *localStep) predictEvents(now time.Time) []eventstore.RecordedEvent {
	events := make([]eventstore.RecordedEvent, 0, s.countEvents())
	for _, w := range s.writes {
		for n, e := range w.Events {
			events = append(events, eventstore.RecordedEvent{EventData: e, Stream: w.Stream, Version: versionBefore(w) + eventstore.Version(n+1), RecordedAt: now})
		}
	}
	return events
}

// fork returns an empty transaction in which copies of t's instances can react. It is never written.
func (t *txn) fork() *txn {
	forked := t.newTxn()
	forked.Horizon = t.Horizon
	return forked
}

// copyOf returns t's copy of an instance of original, and makes it on first use.
func (t *txn) copyOf(original *txn, id store.ID) (*instance, error) {
	if inst := t.instances[id]; inst != nil {
		return inst, nil
	}
	inst := *original.instances[id]
	inst.history, inst.timers = slices.Clip(inst.history), maps.Clone(inst.timers)
	err := t.safely(func() (err error) {
		inst.state, err = inst.machine.(flow.Copier).Copy(inst.state)
		return err
	})
	if err != nil {
		return nil, err
	}
	t.instances[id] = &inst
	return &inst, nil
}
