package dispatch

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/command/dispatch/wire"
	"github.com/daybook-go/daybook/internal/store/pagesize"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

// Beyond half of these limits, the commands that wait in memory go to the table. At the limits, reading pauses until
// they are stored.
const (
	maxBuffered      = 4000
	maxBufferedBytes = 32 << 20
)

// maxSwitchAge is how long the leader trusts its knowledge of the paused types.
const maxSwitchAge = time.Second

// intake is what the leader must know to place a new command behind the earlier ones of its key.
type intake struct {
	// keys has the chains of the keys that have no row.
	keys map[string]*chain
	// sagaCommands has the commands of sagas that are in memory and have no row.
	sagaCommands map[uuid.UUID]*entry
	// floor is at most the first position in the table.
	floor int64
	// diverted has the keys, and the IDs of saga commands, that are on their way to the table. A query may miss them until
	// the commit with that number has succeeded.
	diverted           map[string]int64
	commits, committed int64
	// interrupts lists the commands in the table whose undo or resend has arrived.
	interrupts []queue.Interruption

	requests requestState

	buffered, bufferedBytes int // of the commands in memory that have no row
	started                 int // the running ones among them
}

func newIntake() intake {
	return intake{keys: map[string]*chain{}, sagaCommands: map[uuid.UUID]*entry{}, diverted: map[string]int64{}}
}

// count adds a command to the buffer if n is 1, and removes it if n is -1.
func (in *intake) count(e *entry, n int) {
	in.buffered += n
	in.bufferedBytes += n * pagesize.Of(&e.event)
	if e.stop != nil {
		in.started += n
	}
	if n > 0 && e.fromSaga {
		in.sagaCommands[e.command.ID] = e
	} else if in.sagaCommands[e.command.ID] == e {
		delete(in.sagaCommands, e.command.ID)
	}
}

// holds reports whether the commands that do not run exceed a part of the limits. Each place allows for more of them.
func (l *leader) holds(part float64) bool {
	return float64(l.buffered-l.started-l.cfg.places) >= part*maxBuffered || float64(l.bufferedBytes) >= part*maxBufferedBytes
}

func (l *leader) crowded() bool { return l.holds(0.5) }
func (l *leader) full() bool    { return l.holds(1) }

// divert sends the later commands of a chain's key to the table too. The caller holds mu.
func (l *leader) divert(c *chain) {
	for _, e := range c.entries {
		l.noteDiverted(e)
	}
	if key := c.entries[0].event.PartitionKey; l.keys[key] == c {
		delete(l.keys, key)
	}
	backoff.Wake(l.wake)
}

func (in *intake) noteDiverted(e *entry) {
	in.diverted[e.event.PartitionKey] = in.commits + 1
	if e.fromSaga {
		in.diverted[e.command.ID.String()] = in.commits + 1
	}
}

// deliver places a batch from the source, and waits until there is room for another.
func (l *leader) deliver(events []eventstore.RecordedEvent, read lease.Progress) error {
	// A command whose row is missing has finished before, so the rows are read before the operations.
	events, err := l.withoutStored(events)
	if err != nil {
		return err
	}
	stored, err := l.lookUp(events)
	if err != nil {
		return err
	}
	entries, err := l.decodeEntries(l.work, events, l.horizon)
	if err != nil {
		return err
	}
	if err := l.findCancelled(entries); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range entries {
		e.timeline = l.term.Timeline
		l.place(e, stored)
	}
	l.read = read
	l.schedule()
	backoff.Wake(l.wake)
	for l.full() && l.held.Err() == nil {
		l.mu.Unlock()
		backoff.SleepOrWake(l.held, time.Hour, l.room)
		l.mu.Lock()
	}
	return nil
}

// withoutStored removes the commands that an earlier leader has added to the table. If one finished before the next
// commit, that commit would add it again, ahead of its key's running command.
func (l *leader) withoutStored(events []eventstore.RecordedEvent) ([]eventstore.RecordedEvent, error) {
	l.mu.Lock()
	floor := l.floor
	l.mu.Unlock()
	var positions, stored []int64
	for _, event := range events {
		if position := event.Position.Ordinal(); position >= floor && position <= l.horizon {
			positions = append(positions, position)
		}
	}
	if len(positions) == 0 {
		return events, nil
	}
	if err := l.sendBatch(l.work, l.db, func(b *pgx.Batch) { l.table.Stored(b, positions, &stored) }); err != nil {
		return nil, fmt.Errorf("commands: look for waiting commands: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(events), func(event eventstore.RecordedEvent) bool {
		_, found := slices.BinarySearch(stored, event.Position.Ordinal())
		return found
	}), nil
}

// lookUp returns those keys of the events, and those IDs of the commands that they undo, that are in the table. It also
// refreshes the switches. While no command waits, it makes at most one query per maxSwitchAge.
func (l *leader) lookUp(events []eventstore.RecordedEvent) (map[string]bool, error) {
	l.mu.Lock()
	maps.DeleteFunc(l.diverted, func(_ string, commit int64) bool { return commit <= l.committed })
	floor, stale := l.floor, time.Since(l.switchesAt) > maxSwitchAge
	l.mu.Unlock()
	if len(events) == 0 || floor == queue.Empty && !stale {
		return nil, nil
	}
	var switches queue.Switches
	stored := map[string]bool{}
	b := &pgx.Batch{}
	if stale {
		b.Queue(l.expand(queue.SwitchesSQL)).QueryRow(switches.Scan)
	}
	if floor != queue.Empty {
		var keys, undone []string
		for _, event := range events {
			keys = append(keys, event.PartitionKey)
			if id, err := uuid.Parse(event.Metadata.Headers[wire.HeaderUndoes]); err == nil {
				undone = append(undone, id.String())
			}
		}
		b.Queue(indexPlansSQL)
		l.table.Present(b, floor, keys, undone, stored)
	}
	sentAt := time.Now()
	if err := l.db.SendBatch(l.work, b).Close(); err != nil {
		return nil, fmt.Errorf("commands: look for waiting commands: %w", err)
	}
	if stale {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.noteTimeline(switches.Timeline, sentAt)
		l.setSwitches(switches)
	}
	return stored, nil
}

// place passes a command to the scheduler, or to the table if it must follow one there. The caller holds mu.
func (l *leader) place(e *entry, stored map[string]bool) {
	l.lastPosition = max(l.lastPosition, e.position())
	if e.event.Version > 0 { // a misrouted event
		l.remember(e)
		e.result = new(invalidResult(e))
		l.logFailure(l.work, e, *e.result)
		l.countResult(e, *e.result)
		l.finished = append(l.finished, e)
		return
	}
	key := e.event.PartitionKey
	inTable := func(name string) bool { return stored[name] || l.diverted[name] != 0 }
	waits := false
	if e.fromSaga {
		_, e.recheck = e.sagaRow.finalResult()
		if l.evictUnfinished(e.command.ID) || inTable(key) { // it may be a resend
			l.interrupts = append(l.interrupts, queue.Interruption{Command: e.command.ID, Before: e.position()})
		}
		if undone := e.command.Undoes; undone != uuid.Nil && (l.evictUnfinished(undone) || inTable(undone.String())) {
			l.interrupts = append(l.interrupts, queue.Interruption{Command: undone, Before: e.position()})
			waits = true
		}
	}
	l.remember(e)
	e.cancelled = l.isCancelled(e)
	c := l.keys[key]
	if c != nil { // the stored failures are those of an earlier copy of the command
		e.retry = retryState{}
	}
	if inTable(key) && c == nil {
		l.noteDiverted(e)
		l.leave(e)
		return
	}
	c = l.extend(c, e)
	l.keys[key] = c
	if waits || e.cancelled {
		l.evict(c)
	} else if len(c.entries) == 1 {
		l.enqueue(c)
	}
}

// evictUnfinished moves a saga's command to the table if it is in memory and has no row, and reports whether that is
// so. The caller holds mu.
func (l *leader) evictUnfinished(id uuid.UUID) bool {
	e := l.sagaCommands[id]
	if e == nil || e.result != nil {
		return false
	}
	if e.chain != nil {
		l.evict(e.chain)
	}
	return true
}
