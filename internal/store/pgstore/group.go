package pgstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/command/groupcommit"
	"github.com/daybook-go/daybook/internal/store/appendsql"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/session"
	"github.com/daybook-go/daybook/internal/store/tagsql"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

const (
	// groupThreshold is the number of concurrent appends up to which separate transactions are as fast as a shared one.
	groupThreshold = 4
	// groupAcquireTimeout is how long a group waits for a connection before its members fall back to separate
	// transactions.
	groupAcquireTimeout = 5 * time.Second
	// maxMemberWeight keeps large appends from delaying small ones.
	maxMemberWeight = groupcommit.Capacity / 8
)

type groupQueue = groupcommit.Queue[*plan]

var streamSeed = maphash.MakeSeed()

// newGroupQueue returns nil if appends cannot share transactions.
func (s *Store) newGroupQueue() *groupQueue {
	if len(s.abilities.Unshared) > 0 {
		return nil
	}
	return &groupQueue{
		Threshold: groupThreshold, Workers: min(2, 1+int(s.cfg.MaxConns)/4), Commit: s.commitGroup,
		Solo: s.commitSolo, Busy: func() bool { return s.chains.Busy() },
	}
}

// commit stores p, in a group if possible. A group only handles appends that succeed. Conflicts, duplicates, lock waits
// and retries take the direct path. After ErrUnconfirmed, a group may still write its results to p.
func (s *Store) commit(ctx context.Context, p *plan) error {
	if joined.Active(ctx) {
		return s.appendInCallerTx(ctx, p)
	}
	direct := func() error {
		err := s.retryTx(ctx, p.positions(), func(brief bool) error { return s.appendInOwnTx(ctx, p, brief) })
		if err == nil {
			s.announceCommit(p.mark, p)
		}
		return err
	}
	weight := p.weight()
	fits := s.group != nil && !p.changesLifecycle() && p.events > 0 && weight <= maxMemberWeight && s.pool.held(ctx) == nil &&
		!p.inline.Handlers && !(p.ownIDs && slices.ContainsFunc(p.writes, mayRepeatIDs))
	if !fits && p.link == nil {
		return direct()
	}
	streams := make([]uint64, 0, 4)
	for _, w := range p.writes {
		streams = append(streams, maphash.Comparable(streamSeed, w.Stream))
	}
	var keys []uint64
	if p.once != nil {
		keys = append(keys, uint64(p.once.lock))
	}
	link := p.link
	if link == nil {
		return s.group.Do(ctx, append(streams, keys...), weight, p.detach, direct)
	}
	if fits {
		committed, overtaken, err := s.group.Follow(ctx, link, streams, keys, weight, p.detach())
		if err != nil || committed {
			return err
		}
		p.rejected.Overtaken = p.rejected.Overtaken || overtaken
	}
	link.Fate.Settle(false)
	switch {
	case link.Independent, p.inline.Handlers && len(link.After) == 0 && !link.Unread: // no state needs the check of a group
		p.link = nil
		return direct()
	case ctx.Err() != nil:
		return fmt.Errorf("postgres: append: %w", ctx.Err())
	}
	return &p.rejected
}

// weight is the share of a group that p takes. One unit is 2 streams, 8 positions, 4 tags or 32 KiB.
func (p *plan) weight() int {
	size := p.rows.Bytes()
	if p.once != nil {
		size += len(p.once.outcome.Result)
	}
	return 1 + max((len(p.writes)-1)/2, (p.positions()-1)/8, (p.tags.Keys()-1)/4, (size-1)/(32<<10))
}

// detach copies the caller's buffers, because a group outlives a cancelled caller.
func (p *plan) detach() *plan {
	p.rows.Detach()
	if p.once != nil {
		p.once.outcome.Result = bytes.Clone(p.once.outcome.Result)
	}
	return p
}

// commitGroup stores the waiting appends in one transaction. Without inline views, that takes one round trip.
func (s *Store) commitGroup(take func() (context.Context, []*plan)) ([]bool, error) {
	acquiring, cancel := context.WithTimeout(context.Background(), groupAcquireTimeout)
	defer cancel()
	conn, err := s.pool.Acquire(acquiring)
	ctx, plans := take()
	if err != nil {
		return nil, nil // each member gets its own error
	}
	defer conn.Release()
	if len(plans) == 0 {
		return nil, nil
	}
	err = s.commitOn(ctx, conn, plans)
	committed := make([]bool, len(plans))
	for i, p := range plans {
		committed[i] = p.grouped
	}
	return committed, err
}

// commitSolo stores a linked append as a group of one, in the context of its caller.
func (s *Store) commitSolo(ctx context.Context, p *plan) (committed bool, _ error) {
	conn, err := s.pool.Acquire(ctx)
	if err != nil {
		return false, fmt.Errorf("postgres: append: %w", session.MarkOutage(err))
	}
	defer conn.Release()
	err = s.commitOn(ctx, conn, []*plan{p})
	return p.grouped, err
}

// commitOn commits a group, and marks the members that it has stored. It returns an error only if the result is unknown.
func (s *Store) commitOn(ctx context.Context, conn *pgxpool.Conn, plans []*plan) error {
	if slices.ContainsFunc(plans, func(p *plan) bool { return p.inline.Any() }) {
		return s.commitWithViews(ctx, conn, plans)
	}
	mark := s.markTail(plans...)
	b, g := s.groupBatch(plans)
	// Only the server's own error proves a rollback. A wrong guess would store AnyVersion appends twice.
	if err := conn.SendBatch(ctx, b).Close(); pgsql.RolledBack(err) {
		return nil
	} else if errors.Is(err, eventstore.ErrUnconfirmed) { // the wait for a standby was cancelled
		return err
	} else if err != nil {
		return fmt.Errorf("%w: %w", eventstore.ErrUnconfirmed, session.MarkOutage(err))
	}
	s.settle(mark, plans, g)
	return nil
}

func (s *Store) groupBatch(plans []*plan) (*pgx.Batch, *appendsql.Group) {
	b, g := s.newAppendBatch(false), groupOf(plans)
	if p := plans[0]; len(plans) == 1 && p.tags == nil && s.sql.appends.QueueSmallGroup(b, g, &p.rows, p.at) {
		return b, g
	}
	members := make([]tagsql.Member, len(plans))
	for i, p := range plans {
		members[i] = tagsql.Member{Writes: p.writes, Tags: p.tags}
	}
	s.sql.tags.QueueGroup(b, members, func() { s.sql.appends.QueueGroup(b, g) })
	return b, g
}

// settle gives the members of a committed group their results, and wakes the readers.
func (s *Store) settle(mark logtail.Mark, plans []*plan, g *appendsql.Group) {
	stored := make([]*plan, 0, len(plans))
	results := g.Results
	for _, p := range plans {
		if p.grouped = results[0].Accepted; p.grouped {
			p.accept(results)
			stored = append(stored, p)
		} else {
			p.reject(results)
		}
		results = results[len(p.writes):]
	}
	s.announceCommit(mark, stored...)
}

func groupOf(plans []*plan) *appendsql.Group {
	g, events := &appendsql.Group{}, 0
	for _, p := range plans {
		events += p.events
	}
	g.Reserve(events)
	for _, p := range plans {
		for i, w := range p.writes {
			g.AddWrite(w, w.Follows.ID, p.at, p.states[i].partition, p.states[i].partitionKey)
		}
		if o := p.once; o != nil {
			g.AddOutcome(o.claim, o.lock, o.request, o.outcome)
		}
		g.EndMember(&p.rows)
	}
	return g
}

// accept copies the results of p's writes from the start of results.
func (p *plan) accept(results []appendsql.WriteResult) {
	for i := range p.states {
		o, r := &p.states[i], results[i]
		o.version, o.partition, o.last = r.Version, r.Partition, r.Last
		o.positions = r.Positions
		o.storedKey = r.PartitionKey
		p.last, p.recorded = max(p.last, r.Last), r.RecordedAt
	}
	if p.once != nil {
		p.once.stored = &p.recorded
	}
}

// reject records why p was not accepted. Its writes are at the start of results.
func (p *plan) reject(results []appendsql.WriteResult) {
	p.rejected.Overtaken = results[0].Overtaken
	for i, w := range p.writes {
		if results[i].Changed && !p.rejected.Overtaken {
			p.rejected.Changed = append(p.rejected.Changed, w.Stream)
		}
	}
}
