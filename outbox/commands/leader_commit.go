package commands

import (
	"context"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

// checkpoint returns the progress that can be committed with the results. The last commits of a lease term advance each
// partition separately, so that the next leader reads fewer finished commands again. The caller holds mu.
func (l *leader) checkpoint() lease.Progress {
	return l.term.Before(l.read, l.queues.unfinished(), l.stopping())
}

// protectResults ensures that no rerun can change a result that is about to be committed. A dispatcher of release
// 5f22733 that was never stopped would rerun finished commands after the checkpoint. For each result that is not
// irrevocable, protectResults advances its partition's checkpoint past the command if it can, and otherwise starts a
// worker to finalize the result. It returns the new checkpoint. The caller holds mu.
func (l *leader) protectResults(to lease.Progress) lease.Progress {
	l.finished = slices.DeleteFunc(l.finished, func(e *entry) bool {
		res := *e.result
		if res.irrevocable() || isCovered(to, e) {
			return false
		}
		if isCovered(l.term.Before(l.read, l.queues.unfinished(), true), e) {
			to = to.Raise(l.term.Last+1, eventstore.Position{}, []eventstore.Mark{{Partition: e.event.Partition, Position: e.event.Position}})
			return false
		}
		e.result = nil
		l.start(l.work, e, func(ctx context.Context, e *entry) (result, error) { return l.finalize(ctx, e.command, res) }, l.handleReturn)
		return true
	})
	return to
}

func isCovered(p lease.Progress, e *entry) bool {
	return !e.event.Position.After(p.At(e.event.Partition))
}

// commit stores the results, their replies, new offers and the checkpoint in one transaction.
func (l *leader) commit() error {
	began := time.Now()
	l.mu.Lock()
	stopping, backlog := l.stopping(), l.queues.count > len(l.running)+len(l.offered)+l.queues.waiting()+len(l.queues.paused)
	if backlog && len(l.queues.shares.All) > 1 { // a quiet tenant does not wait for the results of others
		backlog = !slices.ContainsFunc(l.finished, func(e *entry) bool { return e.share.Quiet(1) })
	}
	if n := len(l.finished); backlog && !stopping && len(l.running) > 0 && n > 0 && n < l.cfg.BatchSize/2 && began.Sub(l.lastCommit) < commitEvery {
		l.mu.Unlock()
		return nil
	}
	to, read := l.protectResults(l.checkpoint()), l.read
	finished, offers, handedOver := slices.Clone(l.finished), l.newOffers(), l.handedOver
	plan := newCommitPlan(l.Dispatcher, finished)
	plan.offers = l.offerArgs(offers)
	l.mu.Unlock()

	var err error
	switch {
	case len(finished)+len(offers) > 0:
		err = l.reader.Commit(plan, to)
		l.lastCommit = time.Now()
	case l.term.Applied().Covers(to), began.Before(l.nextSkip) && !stopping:
		return nil
	default:
		err = l.reader.Skip(to)
	}
	l.nextSkip = backoff.NextTick(time.Now(), logtail.IdleTick)
	if n := len(finished) + l.finishedElsewhere + handedOver; n > 0 && l.cfg.Observer != nil {
		l.cfg.Observer.ObserveBatch(eventstore.BatchObservation{
			Consumer: dispatcherName, Version: dispatcherVersion, Events: n, Through: to.Floor(), Duration: time.Since(plan.earliestStart(began)), Err: err,
		})
	}
	if err != nil {
		return err
	}
	if len(finished) > 0 && !to.Covers(read) {
		l.cfg.probe(probePartial)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.finishedElsewhere, l.handedOver = 0, l.handedOver-handedOver
	l.dropFinished(len(finished))
	for _, e := range finished {
		if !e.result.stored && e.key != nil { // see cancelAhead
			l.queues.remove(e)
		}
	}
	for _, e := range offers {
		e.offer.stored = true
	}
	l.schedule()
	backoff.Wake(l.wake) // a key may need a refill
	return nil
}
