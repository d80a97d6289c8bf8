package outbox

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

const (
	// lookEvery is how often the relay looks for topics that somebody has begun to follow.
	lookEvery = time.Second
)

// publishing is the work of a relay during one tenure. One goroutine runs it; another reads the next page meanwhile.
type publishing struct {
	*segment
	first, last int // its partitions
	term        *lease.Term
	epoch       uuid.UUID
	chains      *chains
	heads       *headSchedule
	lanes       *lanes
	putAside

	timeline eventstore.Position // timelineStart when the chains were read

	through eventstore.Position // everything up to here is published
	read    eventstore.Position // and read
	atEnd   bool                // the last page was not full
	moved   time.Time           // of the cursor
	unsaved bool                // messages were published since
	broken  bool                // chains hold what was not published
	looked  time.Time           // for topics

	rest    eventstore.OutboxPage // what is left of the page in hand
	ahead   chan pageRead         // a page that is being read, or nil
	readers sync.WaitGroup
	stop    context.CancelFunc
	ctx     context.Context
}

// begin learns what was published before this tenure.
func (r *segment) begin(ctx context.Context, t *lease.Term) (*publishing, error) {
	first, last, checkpoint := t.First, t.Last, t.Applied().Floor()
	l := &publishing{
		segment: r, term: t, epoch: r.rows.Epoch(), chains: newChains(first, last), through: checkpoint, read: checkpoint,
		first: first, last: last,
	}
	l.heads = newHeadSchedule(time.Now(), l.chains, r.cfg, r.rows.Partitions(), checkpoint)
	if last == r.rows.Partitions()-1 {
		l.last = math.MaxInt32 // a row made by hand must not be passed by in silence
	}
	l.timeline = timelineStart(r.rows)
	rows, _ := t.Pool.Work.Query(ctx, r.sql(tailsSQL), r.ref.Name, r.ref.Version, l.first, l.last)
	var (
		topic     string
		partition int
		position  int64
	)
	_, err := pgx.ForEachRow(rows, []any{&topic, &partition, &position}, func() error {
		l.chains.restore(topic, partition, eventstore.PositionAt(position))
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("outbox: read the last messages sent: %w", err)
	}
	if err := l.look(ctx); err != nil {
		return nil, err
	}
	l.lanes = newLanes(r.cfg.Lanes, newEncoder(l.epoch, r.ref.Store), r.publisher)
	r.watches(l.lanes)
	l.ctx, l.stop = context.WithCancel(ctx)
	l.tail.enter()
	return l, nil
}

func (l *publishing) end() {
	l.tail.leave()
	l.stop()
	l.readers.Wait()
}

// look finds topics that somebody follows, and a history that is no longer the one that this process knows.
func (l *publishing) look(ctx context.Context) error {
	var (
		epoch  string
		topics []string
	)
	if err := l.term.Poll(ctx, l.sql(lookSQL), &epoch, &topics); err != nil {
		return fmt.Errorf("outbox: look for topics: %w", err)
	}
	if epoch != l.epoch.String() {
		return lease.Stop(&eventstore.HistoryError{
			Reason: fmt.Sprintf("the store's epoch has changed from %s to %s while the program ran", l.epoch, epoch),
			Remedy: "restart the program",
		})
	}
	topics = slices.DeleteFunc(append(topics, l.cfg.HeadTopics...), l.cfg.isLocal)
	slices.Sort(topics)
	l.heads.follow(time.Now(), slices.Compact(topics))
	l.looked = time.Now()
	return nil
}

// step publishes one page, and heads when they are due.
func (l *publishing) step(ctx context.Context) error {
	if progress, err := l.retryBlocked(); err != nil || progress && l.full() {
		return err // retries go first, because the next page may have to wait for room
	}
	page, err := l.next(ctx)
	if err != nil {
		if errors.Is(err, eventstore.ErrHistory) && ctx.Err() == nil {
			return lease.Stop(fmt.Errorf("outbox: read after position %s: %w", l.read, err))
		}
		return fmt.Errorf("outbox: read after position %s: %w", l.read, err)
	}
	if timelineStart(l.rows) != l.timeline {
		return errFailover
	}
	if err := l.term.Check(); err != nil {
		return err
	}
	if time.Since(l.looked) >= lookEvery {
		if err := l.look(ctx); err != nil {
			return err
		}
	}
	page = l.cut(page)
	l.heads.observe(time.Now(), page.Messages)
	for i := range page.Messages {
		l.queue(&page.Messages[i])
	}
	l.term.Config.Budget.First(l.term.Retrier.Now(), len(page.Messages))
	l.heads.queue(time.Now(), page.Through, l.lanes.add)
	if slices.ContainsFunc(l.lanes.all, func(at *lane) bool { return len(at.jobs) > 0 }) {
		if err := l.publish(ctx, page.Through); err != nil {
			l.broken = true
			return err
		}
	}
	l.through = page.Through
	if len(page.Messages) > 0 {
		l.cfg.probe(probePublished)
	}
	l.unsaved = l.unsaved || len(page.Messages) > 0
	if l.atEnd && time.Since(l.moved) < l.rests() && l.changes == nil {
		return nil
	}
	return l.commit()
}

// publish returns when the broker has taken all that is in the lanes, or what stands in its place. It waits for the broker
// without end, and sets aside what is refused for its own sake.
func (l *publishing) publish(ctx context.Context, through eventstore.Position) error {
	defer l.lanes.clear()
	l.reach = through
	for {
		began := time.Now()
		messages, heads, refused := l.lanes.round(l.term.Work)
		l.took.note(l.lanes)
		seen := eventstore.PublishObservation{Messages: messages, Heads: heads, Through: through, Duration: time.Since(began)}
		if refused == nil {
			l.cfg.Observer.ObservePublish(seen)
			l.well()
			return nil
		}
		seen.Err = refused
		l.cfg.Observer.ObservePublish(seen)
		if err := l.term.Work.Err(); err != nil {
			return err
		}
		if err := l.refused(ctx, through); err != nil {
			return err
		}
	}
}

// commit moves the cursor, together with the last messages of chains and what is set aside, behind what is published.
func (l *publishing) commit() error {
	if l.broken || !l.term.Applied().Floor().Before(l.through) && l.changes == nil {
		return nil
	}
	t := l.chains.movedTails()
	err := l.term.Commit(lease.ProgressAt(l.through), l.changes, func(b *pgx.Batch) {
		// The commit need not be durable: if a server crash undoes it, the messages are published again.
		b.Queue("SELECT set_config('synchronous_commit', 'off', true), set_config('enable_seqscan', 'off', true), set_config('jit', 'off', true)")
		if len(t.topics) > 0 {
			b.Queue(l.sql(moveTailsSQL), l.ref.Name, l.ref.Version, t.topics, t.partitions, t.positions)
		}
	})
	if err != nil {
		return err
	}
	l.chains.committed()
	for _, f := range l.failed {
		l.term.ReportFailure(f, 1)
	}
	l.changes, l.failed = nil, nil
	l.moved = time.Now()
	if l.unsaved {
		l.unsaved = false
		l.cfg.probe(probeCommitted)
	}
	return nil
}

const tailsSQL = `SELECT topic, partition, position FROM {schema}.outbox_tails WHERE consumer = $1 AND version = $2 AND partition BETWEEN $3 AND $4`

const lookSQL = `
SELECT s.epoch::text, ARRAY(SELECT DISTINCT u.topic FROM {schema}.subscribers u WHERE u.state = 'following' ORDER BY u.topic) FROM {schema}.store s`

const moveTailsSQL = `
INSERT INTO {schema}.outbox_tails (consumer, version, topic, partition, position)
SELECT $1::text, $2::int, u.topic, u.partition, u.position
  FROM unnest($3::text[], $4::int[], $5::bigint[]) AS u(topic, partition, position)
ON CONFLICT (consumer, version, topic, partition) DO UPDATE SET position = excluded.position`
