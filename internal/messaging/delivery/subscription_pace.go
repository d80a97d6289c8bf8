package delivery

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// A view on a subscription has the pace of one on the log. Its partitions without messages advance with the relay's
// checkpoint, which rests too, so the subscription asks for that checkpoint as often as its consumers need it.

// relayGrace is the time in which a feed that has asked for the relay's progress usually gets it.
const relayGrace = 3 * progressEvery

// paces returns those of the running consumers.
func (s *Subscription) paces() []*demand.Pace {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.followers))
}

func isQuick(p *demand.Pace) bool { return p.Tick() <= demand.QuickTick }

// rest returns when a consumer needs newer progress of the relay than it got at the given time: on its next tick, or at
// once if somebody waits for it.
func (s *Subscription) rest(ctx context.Context, last time.Time) {
	resting, wake := context.WithCancel(ctx)
	defer wake()
	var due time.Time
	for _, p := range s.paces() {
		defer context.AfterFunc(p.Changed(), wake)()
		if p.Wanted() || isQuick(p) {
			return
		}
		due = backoff.Earliest(due, backoff.NextTick(last, p.Tick()))
	}
	backoff.Sleep(resting, time.Until(due))
}

// askRelay asks the relay for a checkpoint at head. attention repeats the standing demand of a quick consumer.
func (s *Subscription) askRelay(ctx context.Context, attention *demand.Asker, head eventstore.Position) {
	if slices.ContainsFunc(s.paces(), isQuick) {
		attention.Attend(ctx, demand.Briefly, relayName)
		return
	}
	once := demand.Asker{DB: attention.DB, Schema: attention.Schema, Epoch: attention.Epoch}
	once.Reach(ctx, head.Ordinal(), relayName)
}

// relieveBuffer ends the long pauses of consumers before the buffer blocks the broker or evicts their messages.
func (r *receiver) relieveBuffer() {
	if r.buffer.halfFull() {
		for _, p := range r.sub.paces() {
			p.Attend(demand.MaxRest)
		}
	}
}

// silenceEnd returns when the feed stops waiting for the broker. A feed on a long tick may only lack the relay's
// progress, so it first asks for that.
func (f *feed) silenceEnd(now time.Time) time.Time {
	end := f.advancedAt.Add(f.sub.cfg.Silence)
	if end.After(now) {
		return end
	}
	if highest := f.sub.rows.Highest(); f.askedAt.Before(end) && !isQuick(f.pace) && highest.After(f.lowest()) {
		f.askedAt = now
		f.pace.Reach(highest.Ordinal())
	}
	return f.askedAt.Add(relayGrace)
}
