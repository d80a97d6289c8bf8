package parking

import (
	"cmp"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

// Failure is a failed attempt to deliver a message. An unavailable dependency ([eventstore.Environment]) is not the
// message's fault, so it is never stored.
type Failure struct {
	Topic   string // set only by the relay
	Message eventstore.RecordedEvent
	// Previous is the position of the preceding message in the same topic and partition. Only the relay sets it.
	Previous eventstore.Position
	// From, unless it is zero, is an earlier message of the key that has not been delivered either.
	From eventstore.Position
	Kind eventstore.FailureKind
	Err  error
	// Handler names the code that failed. It is shown to operators and is part of the fingerprint.
	Handler string
	At      time.Time
	// Due is the time of the next attempt. If it is zero, the key is parked.
	Due time.Time
}

// Changes collects the changes that one transaction makes to a [Set]. Call Queue after queuing commit_batch, which
// locks the segment and rejects a replaced owner, and call Committed after the commit. The set is unchanged until then,
// so uncommitted changes can simply be dropped. Changes is not safe for concurrent use.
type Changes struct {
	set              *Set
	byKey            map[Key]*change
	order            []Key
	newBacklogs      []Key
	deadLetterWrites []func(*pgx.Batch)
	held             []Held
	trailing         []func(*pgx.Batch)
	addsOrRemoves    bool
	transitions      transitions
	writing          bool // the database is executing the statements of the changes
}

// change is the pending change of one key.
type change struct {
	key      BlockedKey
	existed  bool // the key is in the set
	altered  bool // more than its counters changed
	removed  bool
	wake     bool // a held message may let the key drain further
	dropTo   eventstore.Position
	counted  eventstore.Position // of a message that Skip must not count
	item     *RedriveItem        // the key's running redrive item, if setsItem is true
	setsItem bool
}

// Change returns an empty list of changes to s.
func (s *Set) Change() *Changes { return &Changes{set: s} }

// Empty reports whether there are no changes. c may be nil.
func (c *Changes) Empty() bool {
	return c == nil || len(c.byKey) == 0 && len(c.deadLetterWrites) == 0 && len(c.held) == 0 && len(c.trailing) == 0
}

// AddsOrRemovesKeys reports whether a key is blocked or released. commit_batch must then increment parked_rev.
// c may be nil.
func (c *Changes) AddsOrRemovesKeys() bool { return c != nil && c.addsOrRemoves }

// Added returns the number of newly blocked keys.
func (c *Changes) Added() int {
	n := 0
	for _, ch := range c.byKey {
		if !ch.existed && !ch.removed {
			n++
		}
	}
	return n
}

// IsBlocked reports whether k is blocked after the changes so far.
func (c *Changes) IsBlocked(k Key) bool {
	if ch, ok := c.byKey[k]; ok {
		return !ch.removed
	}
	_, ok := c.set.byKey[k]
	return ok
}

func (c *Changes) changeFor(k Key) *change {
	if ch, ok := c.byKey[k]; ok {
		return ch
	}
	ch := &change{}
	if e, ok := c.set.byKey[k]; ok {
		ch.key, ch.existed = e.BlockedKey, true
	}
	if c.byKey == nil {
		c.byKey = map[Key]*change{}
	}
	c.byKey[k] = ch
	c.order = append(c.order, k)
	return ch
}

// block adds k unless it is blocked already.
func (c *Changes) block(k Key, partition int, at eventstore.Position, now time.Time) *change {
	ch := c.changeFor(k)
	if (ch.existed || ch.altered) && !ch.removed {
		return ch
	}
	ch.key = BlockedKey{Key: k, Partition: partition, First: at, Last: at, Since: now, State: Draining}
	ch.altered, ch.removed = true, false
	c.addsOrRemoves = true
	return ch
}

// Park makes a message that has failed for the first time the open dead letter of its key, and blocks the key if
// necessary. An earlier dead letter of the same message is reopened.
func (c *Changes) Park(f Failure) {
	ch := c.block(Key{f.Topic, f.Message.PartitionKey}, f.Message.Partition, f.Message.Position, f.At)
	ch.key.First, ch.key.Previous = cmp.Or(f.From, f.Message.Position), f.Previous
	ch.counted = f.Message.Position
	ch.key.Last = later(ch.key.Last, f.Message.Position)
	ch.fail(f)
	round := 1
	if tenancy.MustWait(f.Err) { // the message keeps all its attempts
		round = 0
	}
	c.writeDeadLetter(parkSQL, f, round, 1)
}

// Failed records another failure of an open dead letter. A redrive starts a new round of attempts.
func (c *Changes) Failed(l DeadLetter, f Failure, redriven bool) {
	c.changeFor(l.Key).fail(f)
	round := l.Round + 1
	if redriven {
		round = 1
	}
	c.writeDeadLetter(failedSQL, f, round, l.Attempts+1)
}

func (ch *change) fail(f Failure) {
	ch.altered = true
	ch.key.State, ch.key.DueAt = Parked, time.Time{}
	if !f.Due.IsZero() {
		ch.key.State, ch.key.DueAt = Retrying, f.Due
	}
}

func (c *Changes) writeDeadLetter(sql string, f Failure, round, attempts int) {
	o := c.set.owner
	state := Retrying
	if f.Due.IsZero() {
		state = Parked
		c.transitions.parked = append(c.transitions.parked, parkedFailure{f, attempts})
	}
	args := []any{
		DeadLetterID(o, f.Topic, f.Message.Position), string(state), f.Kind.String(), round, retry.Fingerprint(f.Handler, f.Kind, f.Err),
		retry.Chain(f.Err), f.At, f.Handler, program(),
	}
	if sql == parkSQL {
		args = append(args, o.Consumer, o.Version, f.Topic, f.Message.PartitionKey, f.Message.Partition, f.Message.Position.Ordinal())
		args = append(args, columnsOf(f.Message)...)
	}
	c.deadLetterWrites = append(c.deadLetterWrites, func(b *pgx.Batch) { b.Queue(o.sql(sql), args...) })
}

// Skip counts a message that is skipped because its key is blocked.
func (c *Changes) Skip(k Key, at eventstore.Position) {
	ch := c.changeFor(k)
	if at != ch.counted {
		ch.key.Queued++
	}
	ch.key.Last = later(ch.key.Last, at)
	if !ch.key.HoldsFrom.IsZero() { // the consumer no longer waits
		c.HoldUp(k, eventstore.Position{})
	}
}

// HoldUp sets [BlockedKey.HoldsFrom].
func (c *Changes) HoldUp(k Key, from eventstore.Position) {
	ch := c.changeFor(k)
	ch.altered, ch.key.HoldsFrom = true, from
}

// CloseDeadLetter closes a dead letter whose message has been delivered. Its key starts to drain.
func (c *Changes) CloseDeadLetter(l DeadLetter, at time.Time) {
	c.closeAs("applied", l, at)
	c.startDraining(l.Key)
	c.changeFor(l.Key).key.First = eventstore.PositionAt(l.Message.Position.Ordinal() + 1)
}

func (c *Changes) closeAs(state string, l DeadLetter, at time.Time) {
	c.deadLetterWrites = append(c.deadLetterWrites, func(b *pgx.Batch) { b.Queue(c.set.owner.sql(closeSQL), l.ID, at, state) })
}

// Advance records that n queued messages have been delivered, and that none is left at or below through.
func (c *Changes) Advance(k Key, through eventstore.Position, n int) {
	ch := c.changeFor(k)
	ch.altered = true
	ch.key.First = later(ch.key.First, eventstore.PositionAt(through.Ordinal()+1))
	ch.key.Queued = max(ch.key.Queued-int64(n), 0)
}

// startDraining moves a key that has no open dead letter to Draining.
func (c *Changes) startDraining(k Key) {
	ch := c.changeFor(k)
	ch.altered = true
	ch.key.State, ch.key.DueAt = Draining, time.Time{}
}

// SetPrevious sets [BlockedKey.Previous].
func (c *Changes) SetPrevious(k Key, previous eventstore.Position) {
	ch := c.changeFor(k)
	ch.altered, ch.key.Previous = true, previous
}

// Altered reports whether a key was added or removed, or changed its state or position. Skipping a message does not
// count.
func (c *Changes) Altered() bool {
	for _, ch := range c.byKey {
		if ch.altered {
			return true
		}
	}
	return false
}

// Release unblocks a key. Its queue must be empty.
func (c *Changes) Release(k Key) {
	ch := c.changeFor(k)
	ch.altered, ch.removed = true, true
	c.addsOrRemoves = true
}

// BlockUntilHeld blocks a key without a failure. The key drains when its message at the given position has been stored.
func (c *Changes) BlockUntilHeld(k Key, partition int, at eventstore.Position, now time.Time) {
	ch := c.block(k, partition, at, now)
	ch.key.Last = later(ch.key.Last, at)
	if at.Before(ch.key.First) {
		ch.altered, ch.key.First = true, at
	}
}

// Hold stores a queued message, or a placeholder for one that has not arrived. A message replaces its placeholder, but
// never a stored message.
func (c *Changes) Hold(h Held) {
	c.held = append(c.held, h)
	if ch := c.changeFor(h.Key); h.Present && (h.Fill || !h.Message.Position.After(ch.key.First)) {
		ch.wake = true
	}
}

// DropPlaceholder deletes the placeholder at a position, so that the messages after it can drain. A stored message
// stays.
func (c *Changes) DropPlaceholder(k Key, at eventstore.Position) {
	o := c.set.owner
	c.trailing = append(c.trailing, func(b *pgx.Batch) { o.queue(b, dropPlaceholderSQL, k.Topic, k.PartitionKey, at.Ordinal()) })
	c.changeFor(k).wake = true
}

// AddStatements adds statements of the caller to the transaction. queue may be nil.
func (c *Changes) AddStatements(queue func(*pgx.Batch)) {
	if queue != nil {
		c.trailing = append(c.trailing, queue)
	}
}

// DropHeld deletes the held messages of a key up to a position.
func (c *Changes) DropHeld(k Key, through eventstore.Position) { c.changeFor(k).dropTo = through }

// Queue adds the statements to b. Call it once, after commit_batch is queued.
func (c *Changes) Queue(b *pgx.Batch) {
	// No user statement follows in this transaction, so these settings affect only the changes.
	c.writing = false
	b.Queue("SELECT " + pgsql.IndexScansSQL).Exec(func(pgconn.CommandTag) error { c.writing = true; return nil })
	o := c.set.owner
	var counted skipCounts
	for _, k := range c.order {
		ch := c.byKey[k]
		s := ch.key
		switch {
		case ch.removed && ch.existed:
			o.queue(b, deleteKeySQL, k.Topic, k.PartitionKey)
		case ch.removed:
		case !ch.existed && ch.altered:
			o.queue(b, insertKeySQL, k.Topic, k.PartitionKey, s.Partition, string(s.State), dueOf(s), s.First.Ordinal(),
				s.Last.Ordinal(), s.Previous.Ordinal(), s.Queued, s.Since, keyHash(k.PartitionKey), lastPartitionOf(s), s.HoldsFrom.Ordinal())
		case ch.altered:
			o.queue(b, updateKeySQL, k.Topic, k.PartitionKey, string(s.State), dueOf(s), s.First.Ordinal(), s.Last.Ordinal(), s.Previous.Ordinal(),
				s.Queued, s.HoldsFrom.Ordinal())
		case ch.existed:
			counted.add(s)
		}
	}
	if len(counted.topics) > 0 {
		o.queue(b, countSkippedSQL, counted.topics, counted.keys, counted.queued, counted.last)
	}
	for _, queue := range c.deadLetterWrites {
		queue(b)
	}
	queueHeld(b, o, c.held)
	for _, k := range c.order {
		if ch := c.byKey[k]; !ch.dropTo.IsZero() {
			o.queue(b, dropHeldSQL, k.Topic, k.PartitionKey, ch.dropTo.Ordinal())
		}
	}
	for _, queue := range c.trailing {
		queue(b)
	}
	b.Queue("SELECT 1").Exec(func(pgconn.CommandTag) error { c.writing = false; return nil })
}

// WriteFailed reports whether a batch has failed in the statements that Queue added. No message is at fault then.
// c may be nil.
func (c *Changes) WriteFailed() bool { return c != nil && c.writing }

// Committed applies the changes to the set. Draining keys become due at now.
func (c *Changes) Committed(now time.Time) {
	for _, k := range c.order {
		ch := c.byKey[k]
		switch {
		case ch.removed:
			if e, ok := c.set.byKey[k]; ok && e.wasParked {
				c.transitions.released = append(c.transitions.released, e.BlockedKey)
			}
			c.set.remove(k)
			continue
		case ch.altered:
			c.set.put(ch.key, now)
		case ch.existed:
			e := c.set.byKey[k]
			e.Queued, e.Last = ch.key.Queued, ch.key.Last
			if ch.wake && e.State == Draining {
				c.set.schedule(e, now)
			}
		default:
			continue
		}
		if ch.setsItem {
			c.set.byKey[k].item = ch.item
		}
	}
}

// skipCounts holds the arguments of countSkippedSQL, which updates the counters of many keys in one statement.
type skipCounts struct {
	topics, keys []string
	queued, last []int64
}

func (c *skipCounts) add(s BlockedKey) {
	c.topics = append(c.topics, s.Topic)
	c.keys = append(c.keys, s.PartitionKey)
	c.queued = append(c.queued, s.Queued)
	c.last = append(c.last, s.Last.Ordinal())
}

func dueOf(s BlockedKey) *time.Time {
	if s.DueAt.IsZero() {
		return nil
	}
	return &s.DueAt
}

func later(a, b eventstore.Position) eventstore.Position {
	if a.Before(b) {
		return b
	}
	return a
}
