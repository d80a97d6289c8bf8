package commands

import (
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/queue"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// This file lets processes of release b12a9cb run beside this one. They do not read the table of waiting commands, and
// take every command up to the checkpoint as finished.

const (
	// holdFor is how long after the last older process the checkpoint stays before the table. A restart or a quick
	// rollback then needs no operator.
	holdFor = 15 * time.Minute
	// olderEvery is how often the leader looks for older processes while commands are in the table.
	olderEvery = 5 * time.Second
)

// olderRelease is what a leader knows of the older processes. Only its loop changes it.
type olderRelease struct {
	report.Older
	readAt time.Time

	offers    []int64 // the positions in command_offers
	offeredAt time.Time
	inherited []int64 // the offers that older processes had claimed at the takeover
}

// takeOverOffers adds the statements that withdraw the offers of earlier leaders, and find the claimed ones.
func (l *leader) takeOverOffers(b *pgx.Batch) {
	l.table.WithdrawOffers(b, l.term.Epoch())
	l.table.ReadOffers(b, &l.older.inherited)
}

// claimedByOlder reports whether an older process may be running e. It must then wait in the table.
func (l *leader) claimedByOlder(e *entry) bool {
	return slices.Contains(l.older.inherited, e.position())
}

// checkpoint returns the progress that a commit stores. It passes the commands in the table only if the leader knows
// that no older process is left. The caller holds mu.
func (l *leader) checkpoint(unfinished []eventstore.Mark, byPartition bool) lease.Progress {
	if l.floor != queue.Empty && (l.older.Recent || time.Since(l.older.readAt) > 2*olderEvery) {
		return l.term.Before(l.read, append(unfinished, eventstore.Mark{Position: eventstore.PositionAt(l.floor)}), false)
	}
	return l.term.Before(l.read, unfinished, byPartition)
}

// watchOlder looks for older processes and serves their dispatchers. It makes no query while no command waits.
func (l *leader) watchOlder() {
	l.mu.Lock()
	waiting := l.floor != queue.Empty || len(l.leaving) > 0
	l.mu.Unlock()
	o := &l.older
	if l.held.Err() != nil {
		return
	}
	if waiting && time.Since(o.readAt) > olderEvery {
		l.readOlder()
	}
	if o.offeredAt.IsZero() {
		o.offers = o.inherited
	}
	if (waiting && o.Dispatching || len(o.offers) > 0) && isTime(&o.offeredAt, announceEvery) {
		if err := l.renewOffers(); err != nil {
			l.log.Debug("dispatcher: offering commands to an older release failed; will retry", "error", err.Error())
		}
	}
}

func (l *leader) readOlder() {
	ctx, cancel := l.latency.WithTimeout(l.held, l.cfg.Lease)
	defer cancel()
	found, err := report.ReadOlder(ctx, l.db, l.schema, holdFor)
	o := &l.older
	const held = "dispatcher: waiting commands stay in the outbox, because "
	switch {
	case err != nil:
		found.Recent = true
		if !o.Recent && l.held.Err() == nil {
			l.log.Warn(held+"it is unknown whether an older release runs", "error", err.Error())
		}
	case found.Recent && !o.Recent:
		l.log.Info(held + "a process of an older release has run recently")
	}
	o.Older = found
	o.readAt = time.Now()
}

// renewOffers offers the commands that no newer dispatcher can run to the older ones. While those take commands of a
// type, the others of that type keep waiting.
func (l *leader) renewOffers() error {
	var offers []int64
	var taken []string
	if err := l.transact(l.held, l.db, func(b *pgx.Batch) {
		l.table.Lock(b, l.clock.inTable())
		l.table.FollowOffers(b, l.older.offers, &taken)
		l.table.WithdrawOffers(b, l.term.Epoch())
		if l.older.Dispatching {
			l.table.Offer(b, l.term.Epoch(), l.bus.Types(), announcedFor)
		}
		l.table.ReadOffers(b, &offers)
	}); err != nil {
		return err
	}
	l.older.offers = offers
	for _, commandType := range taken {
		l.ranElsewhere.Store(commandType, time.Now())
	}
	if len(taken) > 0 {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.surveySoon()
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

// offerWatch is the state with which a claimant follows the offers of an older leader.
type offerWatch struct {
	first    []int64 // the first offer of each type that this process can run
	lookedAt time.Time
}

// touchOffers keeps an older leader from failing commands that this process can run. They wait until that leader stops,
// or gives up its lease for them. An offer counts only when it is seen again, because a busy leader offers commands
// that it can run too.
func (c *claimant) touchOffers() {
	w := &c.offers
	if c.hasLeader() || !isTime(&w.lookedAt, announceEvery) {
		return
	}
	if err := c.transact(c.held, c.conns.Background, func(b *pgx.Batch) { c.table.TouchOffers(b, c.bus.Types(), w.first, &w.first) }); err != nil {
		c.log.Debug("dispatcher: looking at the offers of an older release failed", "error", err.Error())
	}
}
