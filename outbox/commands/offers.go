package commands

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/pg/pgsql"
	inventory "github.com/daybook-go/daybook/internal/pg/schema"
)

const (
	offerAfter         = 20 * time.Millisecond  // a command that has waited this long for a worker is offered
	withdrawAfter      = 100 * time.Millisecond // for this long after an offer, the leader prefers other commands
	claimantsActiveFor = 5 * time.Second        // after a claim, the leader assumes for this long that there will be more

	minPoll, maxOfferPoll = 5 * time.Millisecond, 100 * time.Millisecond
)

var errClaimed = errors.New("commands: another process has claimed the command")

// offer is the leader's view of a command that other processes may claim. Only the first command of a key is offered.
type offer struct {
	since    time.Time
	stored   bool // the offer has a row, which must be withdrawn before the command runs here
	claimed  bool
	handover *handover // why the command cannot run here
}

// adoptOffers deletes the unclaimed offers of earlier leaders and records the claimed ones.
func (l *leader) adoptOffers() (err error) {
	if l.canOffer, err = inventory.OfferCommands.Held(l.held, l.db, l.schema); err == nil {
		err = l.sendBatch(l.held, l.db, func(b *pgx.Batch) {
			b.Queue(horizonSQL, pgsql.Quote(l.schema, "log_position")).QueryRow(func(row pgx.Row) error { return row.Scan(&l.horizon) })
			if l.canOffer {
				b.Queue(l.expand(withdrawAllSQL), l.term.Epoch())
				b.Queue(l.expand("SELECT position FROM {schema}.command_offers")).Query(collectInto(&l.adopted))
			}
		})
	}
	if err != nil {
		return fmt.Errorf("commands: take over the offers: %w", err)
	}
	return nil
}

// takeNext returns the command that a free worker should run, or nil. The caller holds mu.
func (l *leader) takeNext() *entry {
	next := l.queues.next(l.queues.ready, nil)
	ready := l.queues.ready[max(next, 0):]
	for i, e := range l.offered {
		if !e.offer.stored || e.offer.claimed || e.offer.handover != nil {
			continue
		}
		if len(ready) == 0 || e.key.before(ready[0]) && (e.key.urgency < ready[0].urgency || time.Since(e.offer.since) > withdrawAfter) {
			l.offered = slices.Delete(l.offered, i, i+1)
			return e
		}
	}
	// Do not overtake a more urgent command whose offer is being committed.
	if len(ready) == 0 || slices.ContainsFunc(l.offered, func(e *entry) bool {
		return !e.offer.stored && e.offer.handover == nil && e.share == ready[0].share && e.key.urgency < ready[0].urgency
	}) {
		return nil
	}
	return l.queues.take(next)
}

func (l *leader) withdrawAndExecute(ctx context.Context, e *entry) (result, error) {
	if e.offer.stored {
		var withdrawn []int64
		if err := l.query(ctx, l.db, collectInto(&withdrawn), withdrawSQL, l.term.Epoch(), e.position()); err != nil {
			return result{}, fmt.Errorf("commands: withdraw the offer of command %s: %w", e.command.ID, err)
		}
		if len(withdrawn) == 0 {
			return result{}, errClaimed
		}
		e.offer = offer{}
	}
	l.mu.Lock()
	cancelled := l.isCancelled(e)
	l.mu.Unlock()
	if cancelled {
		return l.cancel(ctx, e)
	}
	return l.execute(ctx, e)
}

// newOffers returns the commands to offer with the next commit. If no offer was claimed recently, it keeps a single
// offer open to detect other processes. The caller holds mu.
func (l *leader) newOffers() (offers []*entry) {
	if !l.canOffer || l.stopping() {
		return nil
	}
	want, atLeast := 1, 1
	if time.Since(l.lastClaim) < claimantsActiveFor {
		want, atLeast = 3*l.cfg.Workers, l.cfg.Workers
	}
	for _, e := range l.offered {
		if e.offer.claimed {
			want++
		} else if e.offer.handover == nil {
			want--
		}
	}
	if want < atLeast && len(l.finished) == 0 { // not worth a commit of its own
		want = 0
	}
	for i := 0; want > 0 && i < len(l.queues.ready); {
		k := l.queues.ready[i]
		_, unstored := l.unstored[k.entries[0]] // a claimant would miss its latest failures
		if e := k.entries[0]; e.decodeErr != nil || e.budget.hung || e.limiter != nil || unstored || l.isCancelled(e) || time.Since(k.since) < offerAfter {
			i++
			continue
		}
		e := l.queues.take(i)
		e.offer.since, l.offered = time.Now(), append(l.offered, e)
		want--
	}
	for _, e := range l.offered {
		if !e.offer.stored {
			offers = append(offers, e)
		}
	}
	return offers
}

// offerArgs returns the arguments of offerSQL, or nil. The caller holds mu.
func (l *leader) offerArgs(offers []*entry) []any {
	if len(offers) == 0 {
		return nil
	}
	var positions, ranks []int64
	var types []string
	for _, e := range offers {
		positions, types, ranks = append(positions, e.position()), append(types, e.command.Type), append(ranks, e.key.rank)
	}
	return []any{l.term.Epoch(), positions, types, ranks}
}

// pollOffers checks which offers are claimed and which have finished. It does nothing before nextPoll.
func (l *leader) pollOffers() error {
	began := time.Now()
	if began.Before(l.nextPoll) {
		return nil
	}
	var positions []int64
	var ids []string
	l.mu.Lock()
	for _, e := range l.offered {
		if e.offer.stored {
			positions, ids = append(positions, e.position()), append(ids, e.command.ID.String())
		}
	}
	l.mu.Unlock()
	if l.nextPoll = began.Add(minPoll); len(ids) == 0 {
		return nil
	}
	states := make(map[int64]string, len(ids))
	if err := l.query(l.work, l.db, func(rows pgx.Rows) error {
		var position int64
		var state string
		_, err := pgx.ForEachRow(rows, []any{&position, &state}, func() error { states[position] = state; return nil })
		return err
	}, offerStatesSQL, positions, ids); err != nil {
		return fmt.Errorf("commands: poll the offers: %w", err)
	}
	var missing []string
	for i, position := range positions {
		if states[position] == "missing" {
			missing = append(missing, ids[i])
		}
	}
	statuses, err := l.loadStatuses(l.work, missing)
	if err != nil {
		return fmt.Errorf("commands: poll the offers: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.offered = slices.DeleteFunc(l.offered, func(e *entry) bool {
		switch states[e.position()] {
		case "open":
			e.offer.claimed = false
		case "claimed":
			l.extendHandovers(e, 0)
			if !e.offer.claimed {
				e.offer.claimed, l.lastClaim = true, began
			}
		case "missing":
			if r := statuses[e.command.ID].retry; r.failures > e.retry.failures { // a claimant has given it back
				l.extendHandovers(e, r.due.Sub(l.clock.now()))
				e.retry, e.offer, l.lastClaim = r, offer{}, began
				l.queues.retryLater(e)
				notifyWatchers(e)
				return true
			}
			// The next leader withdrew it, or our own withdrawal lost its reply. Offering it again checks the fencing token.
			e.offer.stored, e.offer.claimed = false, false
		case "finished":
			l.extendHandovers(e, 0)
			l.queues.remove(e)
			notifyWatchers(e)
			l.finishedElsewhere, l.lastClaim = l.finishedElsewhere+1, began
			return true
		}
		return false
	})
	pause := max(time.Since(l.lastClaim)/4, time.Since(began), minPoll)
	if len(l.queues.ready) > 0 { // a freed key would wait for a worker anyway
		pause = max(pause, 3*minPoll)
	}
	l.nextPoll = time.Now().Add(min(pause, maxOfferPoll))
	l.schedule()
	return nil
}
