package outbox

import (
	"context"
	"errors"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// putAside is what a relay does about messages that the broker refuses.
type putAside struct {
	changes   *parking.Changes  // of the next commit; nil for none
	failed    []parking.Failure // reported after that commit
	outage    backoff.Exponential
	reach     eventstore.Position // all that lies at or below it is published, or in the lanes
	beyond    int                 // so many more sequences than may be: those of one position are set aside together
	redriving bool                // the last task was a redrive item
	readAt    time.Time           // of the last read that readWhileRetrying caused
}

// refused deals with every lane that has stopped. It returns when all of them can go on.
func (l *publishing) refused(ctx context.Context, through eventstore.Position) error {
	for _, at := range l.lanes.all {
		for at.err != nil {
			who, kind := l.judge(at)
			switch who {
			case blameNobody:
				at.err = nil
			case blameBroker:
				if err := l.hold(ctx, at, through); err != nil {
					return err
				}
			default:
				l.outage.Reset()
				l.setAside(at, who, kind)
				at.err = nil
			}
		}
	}
	return nil
}

// hold waits for the broker: after each pause the message that was refused is the one probe. It returns when that was taken,
// or when there is something else to say about it, which is in the lane.
func (l *publishing) hold(ctx context.Context, at *lane, through eventstore.Position) error {
	l.troubled(at.err)
	if err := l.noticed(); err != nil {
		return err
	}
	if !l.outage.Sleep(ctx) {
		return ctx.Err()
	}
	if err := l.term.Check(); err != nil {
		return err
	}
	began, messages, heads := time.Now(), at.messages, at.heads
	at.err = l.lanes.try(at)
	seen := eventstore.PublishObservation{Messages: at.messages - messages, Heads: at.heads - heads, Through: through, Duration: time.Since(began)}
	if at.err != nil {
		seen.Err = at.err
	} else {
		l.outage.Reset()
		l.took.note(l.lanes)
	}
	l.cfg.Observer.ObservePublish(seen)
	return l.term.Work.Err()
}

// noticed ends the tenure when an operator has made room, or wants something tried again, while so much is set aside that
// the relay waits for the broker: it could not learn of it, or do it, with a page in hand.
func (l *publishing) noticed() error {
	if !l.full() {
		return nil
	}
	if due, err := l.term.Retrier.RedriveDue(l.term.Work); !due {
		return err
	}
	return errors.New("outbox: as many sequences are set aside as Config.MaxParked allows: those that are to be tried again go first")
}

// well notes that the broker is there.
func (l *publishing) well() {
	l.outage.Reset()
	l.recovered()
}

// crowded reports whether a job that is refused cannot be set aside, because so much is. What is set aside already takes no
// more room.
func (l *publishing) crowded(j *job) bool {
	if !l.full() {
		return false
	}
	if !j.isMessage() {
		return true
	}
	_, aside := l.term.Blocked.Get(keyOf(j.message))
	return !aside
}

// full reports whether so much is set aside that it must be the broker, or its set-up, and not the messages.
func (l *publishing) full() bool { return l.room()+l.beyond <= 0 }

// room is how many sequences more may be set aside.
func (l *publishing) room() int {
	n := l.term.Blocked.Len()
	if l.changes != nil {
		n += l.changes.Added()
	}
	return l.cfg.MaxParked - n
}

// setAside begins with the sequence of a lane's next job, or gives up what stands in a place only.
func (l *publishing) setAside(at *lane, who blame, kind eventstore.FailureKind) {
	j := &at.jobs[at.next]
	refused := at.err
	at.tries = 0
	if !j.isMessage() {
		j.done = true // the next one says more
		if j.message == nil {
			l.heads.refused(time.Now(), j.topic, j.partition)
		}
		return
	}
	f := l.failure(j, kind, refused.Err, 1)
	if l.term.Blocked.Len() == 0 {
		l.log.Warn("relay blocked a partition key; other keys continue", "topic", j.topic, "key", f.Message.PartitionKey, "reason", parking.ReasonOf(refused))
	}
	c := l.change()
	c.Park(f)
	l.failed = append(l.failed, f)
	j.as, j.done = asSkip, who == blameTopic
	key := parking.Key{Topic: j.topic, PartitionKey: f.Message.PartitionKey}
	for i := at.next + 1; i < len(at.jobs); i++ {
		if o := &at.jobs[i]; !o.done && o.message != nil && keyOf(o.message) == key {
			o.as = asSkip
			c.Skip(key, o.position)
		}
	}
}

// failure is what is written down of a refusal.
func (l *publishing) failure(j *job, kind eventstore.FailureKind, err error, round int) parking.Failure {
	m := j.message.RecordedEvent
	m.PartitionKey = sequenceOf(*j.message)
	return l.term.Retrier.Schedule(parking.Failure{
		Topic: j.topic, Message: m, Previous: j.previous, Kind: kind, Err: err, Handler: "publish " + j.topic + " " + m.Type,
	}, round)
}

func keyOf(m *eventstore.OutboxMessage) parking.Key {
	return parking.Key{Topic: m.Topic, PartitionKey: sequenceOf(*m)}
}

// change is what the next commit does to what is set aside.
func (l *publishing) change() *parking.Changes {
	if l.changes == nil {
		l.changes = l.term.Blocked.Change()
	}
	return l.changes
}

// queue adds a message of a page to its lane, or, when its sequence is set aside, the marker that stands in its place.
func (l *publishing) queue(m *eventstore.OutboxMessage) {
	j := job{message: m, topic: m.Topic, partition: m.Partition, position: m.Position, previous: l.chains.link(m)}
	if l.term.Blocked.Len() > 0 {
		// From its first message on: one before that is not of those that wait.
		if seq, aside := l.term.Blocked.Get(keyOf(m)); aside && !m.Position.Before(seq.First) {
			j.as = asSkip
			l.change().Skip(seq.Key, m.Position)
		}
	}
	if !l.cfg.isLocal(m.Topic) { // a local topic keeps its chain, or subscriptions would take it for empty
		l.lanes.add(j)
	}
}
