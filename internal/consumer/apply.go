package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// application is the work of a consumer that applies events.
type application struct {
	*Tenure
	feed    Feed
	reading context.Context // for the feed
	reached Progress        // applied, and what was passed by since
	suspect suspect         // an event that failed, if there is one and the consumer stops
	single  int             // so many events are tried alone, because one of them has used up the time of all

	// nextMove is the earliest time for the next move past events of others. A lone foreign append moves the checkpoint at
	// once, a stream of them once per tick, together with the other idle consumers.
	nextMove  time.Time
	lastBatch time.Time // when the last paced batch began

	throttledUntil time.Time
	lastFlush      time.Duration // of a Bulk

	keeps    bool                                 // what is queued is held, because the source does not have it for ever
	careful  int                                  // so many batches are still applied event by event
	alone    map[parking.Key]eventstore.Position  // up to there what is queued goes on one by one; see single
	condemns map[eventstore.Position]*failedError // events that have failed, and are not tried again before they are set aside
	seen     time.Time                            // what the clock has said last
}

// begin prepares a tenure for reading its source.
func (t *Tenure) begin() error {
	t.w.evict(t.held, t.db, t.lease)
	if err := t.w.follow(t.held, t.db, t.lease); err != nil {
		return err
	}
	if err := t.readCeiling(); err != nil {
		return t.lookedAt(err)
	}
	start, err := BeginAt(context.WithValue(t.w.spec.BeginContext(t.held), ceilingKey{}, t.ceiling.Applied), t.w.source, t.db, t.w.spec.Ref)
	if err != nil {
		return t.lookedAt(err)
	}
	if t.applied.IsZero() && !start.IsZero() && !t.w.spec.FixedStart {
		return t.move(ProgressAt(start))
	}
	return nil
}

func applyEvents(t *Tenure) error {
	if err := t.begin(); err != nil {
		return err
	}
	a := &application{
		Tenure: t, keeps: CarriedBy(t.w.source) != "", condemns: map[eventstore.Position]*failedError{},
		alone: map[parking.Key]eventstore.Position{},
	}
	if err := a.open(); err != nil {
		return err
	}
	defer a.close()
	for {
		if err := t.held.Err(); err != nil {
			return err
		}
		until, err := a.tend()
		if err != nil {
			return err
		}
		batch, err := a.next(backoff.Earliest(a.due(), until))
		if err != nil {
			return t.lookedAt(err)
		}
		if len(batch.Events) == 0 && len(batch.Held) == 0 && batch.Queue == nil {
			err = a.idle(batch)
		} else {
			err = a.applyAll(batch)
			a.nextMove = backoff.NextTick(time.Now(), logtail.IdleTick)
		}
		if err != nil {
			return err
		}
	}
}

// open starts a feed at the committed progress, in place of any earlier one.
func (a *application) open() error {
	a.close()
	a.reading, a.reached = a.held, a.applied
	switch stream, ok := a.w.source.(Stream); {
	case a.w.spec.Ceiling != nil:
		a.feed = &ceilingFeed{t: a.Tenure, reached: a.applied, refresh: time.Now(), delay: backoff.Exponential{Max: time.Second}}
	case ok && !a.w.spec.partial() && !a.w.spec.Ordered:
		feed, err := stream.Follow(a.held, a.follower(a.applied))
		if err != nil {
			return a.lookedAt(err)
		}
		a.feed = feed
	default:
		a.reading = logtail.Follow(a.held)
		a.feed = FollowLog(a.reading, a.w.source, a.follower(a.applied))
	}
	return nil
}

func (a *application) close() {
	if a.feed != nil {
		a.feed.Close()
		a.feed = nil
	}
}

func (t *Tenure) follower(from Progress) Follower {
	return Follower{Ref: t.w.spec.Ref, Filter: t.lease.filter, Applied: from, Limit: t.w.cfg.BatchSize}
}

// next returns the feed's next batch without the events of other segments.
func (a *application) next(until time.Time) (Batch, error) {
	batch, err := a.feed.Next(a.reading, until)
	if a.w.spec.Segments > 1 {
		batch.Events = slices.DeleteFunc(slices.Clone(batch.Events), func(e eventstore.RecordedEvent) bool {
			return e.Partition < a.lease.First || e.Partition > a.lease.Last
		})
	}
	return batch, err
}

// due is when a move of the progress may not be put off any longer.
func (a *application) due() time.Time {
	if a.applied.Covers(a.reached) {
		return time.Time{}
	}
	return a.nextMove
}

// idle passes by events of others. Readers wait for the progress also when nothing was of interest.
func (a *application) idle(batch Batch) error {
	a.reached = batch.target(a.reached, a.lease.Partitions, 0)
	if a.applied.Covers(a.reached) || (!batch.More && time.Now().Before(a.nextMove)) {
		return nil
	}
	a.nextMove = backoff.NextTick(time.Now(), logtail.IdleTick)
	// A batch moves only the floor, and its commit is not durable: the source must be able to repeat what was skipped.
	if _, log := a.feed.(*LogFeed); log && a.applied.ahead == nil && a.confirmed(registry.Advance, a.reached) {
		a.committed(a.reached)
		return nil
	}
	return a.move(a.reached)
}

// apply commits a batch in as few transactions as its events allow: one, unless some fail.
func (a *application) apply(batch Batch) error {
	a.w.cfg.Budget.First(a.w.now(), len(batch.Events))
	if err := a.fits(batch.Held); err != nil {
		return err
	}
	n := len(batch.Events) // how many to try at once
	for len(batch.Events) > 0 || len(batch.Held) > 0 || batch.Queue != nil {
		n = a.throttle(n)
		if err := a.held.Err(); err != nil {
			return err
		}
		if len(batch.Events) > 0 && a.suspect.is(batch.Events[0]) {
			if err := a.suspect.verdict(a.w); err != nil {
				return err
			}
			n = 1
		}
		if a.single > 0 && len(batch.Events) > 0 {
			n = 1
		}
		began := time.Now()
		var o outcome
		if a.careful > 0 {
			o = a.carefully(batch, min(n, carefulEvents))
		} else {
			o = a.swiftly(batch, n)
		}
		a.w.cfg.Observer.ObserveBatch(eventstore.BatchObservation{
			Consumer: a.w.spec.Name, Version: a.w.spec.Version, Events: o.done, Through: o.to.Floor(), Marks: batch.reached(o.done),
			Duration: time.Since(began), Err: o.err,
		})
		if o.committed {
			a.committed(o.to)
			a.reached = o.to
			a.single = max(a.single-o.done, 0)
			if a.suspect.among(batch.Events[:o.done]) {
				a.suspect = suspect{}
				a.w.become(Running, "")
			}
			batch = batch.rest(o.done)
			batch.Held = nil
			if len(batch.Events) == 0 {
				batch.Queue = nil
			}
			n = len(batch.Events)
		}
		if o.err == nil {
			continue
		}
		var failed *failedError
		if !errors.As(o.err, &failed) {
			return o.err
		}
		var err error
		if n, err = a.failed(batch, failed, o); err != nil {
			return err
		}
	}
	return nil
}

// outcome is what became of one attempt at the first events of a batch. With an error done says how many were tried; what
// was committed none the less was a part before them.
type outcome struct {
	done      int
	to        Progress
	committed bool
	ran, last int // how many of them were tried, and not passed by; the last of those
	err       error
}

// failed decides what follows a failed attempt: how many events are tried next, or the end.
func (a *application) failed(batch Batch, failed *failedError, o outcome) (n int, err error) {
	at := failed.index
	if at < 0 && notGranted(failed.err) {
		return 0, fmt.Errorf("consumer: %s: %w: give this role the privileges from `daybook grants`, and SELECT, INSERT, UPDATE, DELETE on its read models",
			a.w.spec.Ref, failed.err)
	}
	if at >= 0 && failed.kind == eventstore.Environment {
		if at == 0 || a.careful > 0 {
			return 0, a.away(batch.Events[at], failed)
		}
		return at, nil // what lies before is good
	}
	if a.w.cfg.OnFailure == StopConsumer {
		if failed.late && at < 0 {
			a.single = o.done
			return 1, nil
		}
		if at < 0 && o.done > 1 { // the database refused the whole; halves find the event
			return o.done / 2, nil
		}
		at = max(at, 0)
		if err := a.suspected(batch.Events[at], failed.err, at == 0); err != nil {
			return 0, err
		}
		return max(at, 1), nil
	}
	careful := a.careful > 0
	a.careful = max(a.careful, carefulBatches)
	if failed.late && !careful { // each of them has its own time
		a.careful = max(a.careful, o.done/carefulEvents+1)
	}
	switch {
	case at >= 0:
		a.condemns[batch.Events[at].Position] = failed
	case !careful:
	case o.ran > 1: // refused at the end, by what only then is checked
		return o.done / 2, nil
	case o.ran == 1:
		if a.blame(failed) == eventstore.Environment {
			return 0, a.away(batch.Events[o.last], failed)
		}
		a.condemns[batch.Events[o.last].Position] = failed
	default:
		return 0, fmt.Errorf("consumer: pass by events for %s: %w", a.w.spec.Ref, failed.err)
	}
	return len(batch.Events), nil
}

// away is what an event has found away, which everything waits for.
func (a *application) away(e eventstore.RecordedEvent, failed *failedError) error {
	a.tellFailure(parking.Failure{Message: e, Kind: eventstore.Environment, Err: failed.err}, 0)
	if outdated(failed.err) {
		return fmt.Errorf("consumer: %s at position %s: %w", a.w.spec.Ref, e.Position, failed.err)
	}
	return fmt.Errorf("consumer: %s is waiting for an unavailable dependency to process %q at position %s: %w", a.w.spec.Ref, e.Type, e.Position, failed.err)
}

// swiftly applies the first n events at once, without those of sequences that are set aside.
func (a *application) swiftly(batch Batch, n int) outcome {
	s := a.sift(batch, a.atMost(n))
	o := outcome{done: s.n, to: batch.target(a.reached, a.lease.Partitions, s.n), ran: len(s.events)}
	if len(s.events) == 0 {
		// Committed by the tenure, with its progress.
		o.err = a.commit(o.to, s.changes, func(*pgx.Batch) {})
		o.committed = o.err == nil
		return o
	}
	began := time.Now()
	o.err = a.transact(a.work, s.events, o.to, s.changes)
	if o.committed = o.err == nil; o.committed {
		a.more(time.Since(began))
		a.w.probing = false
		return o
	}
	var failed *failedError
	if errors.As(o.err, &failed) && failed.index >= 0 && s.at != nil {
		o.err = &failedError{s.at[failed.index], failed.kind, failed.err, failed.late}
	}
	return o
}

// sifted are the events of a batch that are to be applied, and what becomes of the others.
type sifted struct {
	n       int // of the batch
	events  []eventstore.RecordedEvent
	at      []int // their places in the batch; nil when nothing is left out
	changes *parking.Changes
}

// sift takes the first n events of a batch, or fewer when one is to find out whether what was away is back. While nothing is
// set aside it looks at none of them.
func (a *application) sift(batch Batch, n int) sifted {
	set := a.lease.parked
	if set.Len() == 0 && len(a.ceiling.Parked) == 0 && len(batch.Held) == 0 && batch.Queue == nil {
		if a.w.probing {
			n = min(n, 1)
		}
		return sifted{n: n, events: batch.Events[:n]}
	}
	s := sifted{changes: set.Change(), at: make([]int, 0, n)}
	from := a.hold(s.changes, batch.Held)
	for i, e := range batch.Events[:n] {
		s.n = i + 1
		if a.skip(s.changes, from, e) {
			continue
		}
		s.at = append(s.at, i)
		s.events = append(s.events, e)
		if a.w.probing {
			break
		}
	}
	if s.n == len(batch.Events) {
		s.changes.AddStatements(batch.Queue)
	}
	return s
}

// skip reports whether e must wait because its key is blocked, here or in the ceiling, and records that in c.
func (a *application) skip(c *parking.Changes, from map[string]eventstore.Position, e eventstore.RecordedEvent) bool {
	switch key := (parking.Key{PartitionKey: e.PartitionKey}); {
	case a.aside(c, from, key, e):
		a.pass(c, key, e)
	case a.deferred(e):
		c.Park(a.w.failure(e, eventstore.Permanent, parking.ErrDeferred, 1))
	default:
		return false
	}
	return true
}

// aside says whether an event is to be passed by. from says where sequences begin that this batch sets aside.
func (a *application) aside(c *parking.Changes, from map[string]eventstore.Position, key parking.Key, e eventstore.RecordedEvent) bool {
	if at, ok := from[e.PartitionKey]; ok && e.Position.Before(at) {
		return false
	}
	return c.IsBlocked(key)
}

func (a *application) pass(c *parking.Changes, key parking.Key, e eventstore.RecordedEvent) {
	delete(a.condemns, e.Position) // it is tried when its turn comes, after others
	c.Skip(key, e.Position)
	if a.keeps {
		c.Hold(parking.Held{Key: key, Message: e, Present: true})
	}
}

// reached are the marks of the first n events, for observers of a stream.
func (b Batch) reached(n int) []eventstore.Mark {
	switch {
	case !b.Floor.IsZero():
		return nil
	case n == len(b.Events):
		return b.Marks
	}
	return marksOf(b.Events[:n])
}
