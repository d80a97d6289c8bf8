package consumer

import (
	"maps"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// This file decides when a tenant is set aside, so that its later events form a backlog. backlog.go applies them.

const (
	// A tenant has a burst if a batch has minBurst of its events, and they are at least 1/burstShare of the batch.
	minBurst, burstShare = 32, 8
	// burstPatience is how long bursts may keep other tenants waiting.
	burstPatience = 50 * time.Millisecond
	// longSlice is the intended duration of a transaction for a burst or a backlog while no other tenant has work.
	longSlice = 100 * time.Millisecond
	// slowAppend is the duration of such a transaction from which a large append is logged.
	slowAppend = 5 * longSlice
	// firstSize is the number of events in the first such transaction.
	firstSize = 4
	// While no other tenant has work, the events of such a transaction get at least lonePayoff times its [Overhead]. They
	// get up to maxPayoff times if the tenant does not catch up.
	lonePayoff = 4
	maxPayoff  = 16
	// No burst is set aside while maxBursts tenants of a segment are catching up, because each reads the log for itself.
	maxBursts = 16
	// maxBehind limits the tenants with a backlog in a segment.
	maxBehind = 1000
)

// bursts is what a worker knows about the tenants that fill its batches.
type bursts struct {
	tenants  []string          // those of the current batch that have no backlog, sorted
	moved    bool              // one of them is arriving from another store
	leaving  map[string]bool   // the tenants whose next event starts a backlog
	spent    time.Duration     // on bursts, since the worker was last at the end of the log
	sizers   map[string]*sizer // by tenant
	overhead time.Duration     // of the latest transaction for a burst
	warnedAt time.Time         // of a slow append

	// The log has no events of other tenants than searchedFor up to searchedTo.
	searchedFor []string
	searchedTo  int64
	searchedAt  time.Time
}

// findBursts notes the tenants that have a burst in a new batch.
func (l *batchLoop) findBursts(batch Batch) {
	b := &l.bursts
	b.tenants = nil
	b.leaving = nil
	b.moved = false
	_, readsLog := l.feed.(*LogFeed)
	if !l.setsAside || len(batch.Events) < minBurst || !readsLog || l.w.spec.Rebuild.replaying() {
		b.spent = 0
		return
	}
	stored := l.Blocked.Change()
	counts := map[string]int{}
	moved := map[string]bool{}
	total := 0
	for i := range batch.Events {
		e := &batch.Events[i]
		tenant := tenancy.Of(&e.EventData)
		if _, behind := stored.BacklogOf(tenant, e.Partition); !behind {
			counts[tenant]++
			total++
			moved[tenant] = tenancy.Moved(&e.EventData)
		}
	}
	for tenant, n := range counts {
		if tenant != "" && n >= max(minBurst, total/burstShare) {
			b.tenants = append(b.tenants, tenant)
			b.moved = b.moved || moved[tenant]
		}
	}
	slices.Sort(b.tenants)
	if len(b.tenants) == 0 {
		b.spent = 0
	}
}

// shareTransaction returns how many of the first n events the next transaction may cover. It keeps the transactions of a
// burst short, and sets the burst aside once it keeps another tenant waiting.
func (l *batchLoop) shareTransaction(batch Batch, n int) (int, error) {
	b := &l.bursts
	if !l.setsAside || batch.backlog != nil || len(b.tenants) == 0 {
		return n, nil
	}
	size := l.burstSize(n)
	// If one slow transaction can finish the log, a backlog would only add more of them.
	finishes := b.overhead > burstPatience && size == len(batch.Events) && !batch.More
	overdue := b.moved || !finishes && b.spent > l.Pool.Latency.Extend(burstPatience)
	if overdue && l.catchingUp() < maxBursts {
		switch waits, err := l.neighbourWaits(batch); {
		case err != nil:
			return 0, err
		case waits:
			l.backlogs.neighbourAt = time.Now()
			b.leaving = map[string]bool{}
			for _, tenant := range b.tenants {
				b.leaving[tenant] = true
			}
			b.tenants = nil
			return n, nil
		}
	}
	return size, nil
}

// burstSize returns how many of n events fit a transaction of the current bursts.
func (l *batchLoop) burstSize(n int) int {
	payoff := lonePayoff
	if l.bursts.spent > trendPeriod {
		payoff = maxPayoff
	}
	for _, tenant := range l.bursts.tenants {
		n = min(n, l.sizerOf(tenant).next(l.Pool.Latency.Extend(longSlice), payoff))
	}
	return n
}

func (l *batchLoop) sizerOf(tenant string) *sizer {
	b := &l.bursts
	if b.sizers[tenant] == nil {
		if b.sizers == nil || len(b.sizers) >= maxBehind {
			b.sizers = map[string]*sizer{}
		}
		b.sizers[tenant] = newSizer(firstSize, l.Config.BatchSize, b.overhead)
	}
	return b.sizers[tenant]
}

// noteTransaction records the duration of a committed transaction.
func (l *batchLoop) noteTransaction(batch Batch, o outcome, took time.Duration) {
	b := &l.bursts
	l.warnOfSlowAppend(batch, o, took)
	if batch.backlog != nil || o.ran == 0 {
		return
	}
	if len(b.tenants) == 0 {
		l.backlogs.noteNeighbours(o.ran, took)
		return
	}
	for _, tenant := range b.tenants {
		s := l.sizerOf(tenant)
		s.observe(o.done, took)
		b.overhead = s.overhead.fixed
	}
	b.spent += took
	if o.done == len(batch.Events) && !batch.More && took-b.overhead < max(burstPatience, b.overhead) {
		b.spent = 0
	}
}

// warnOfSlowAppend reports a transaction of a burst or a backlog that could not be shorter without splitting an append.
func (l *batchLoop) warnOfSlowAppend(batch Batch, o outcome, took time.Duration) {
	b := &l.bursts
	if batch.backlog == nil && len(b.tenants) == 0 || took < slowAppend || time.Since(b.warnedAt) < time.Minute {
		return
	}
	if batch.outline == nil || o.ran < minBurst || batch.mayEnd(o.done-1) {
		return
	}
	b.warnedAt = time.Now()
	l.w.Logger().Warn("a large append has kept all tenants waiting, because it is applied in one transaction",
		"tenant", tenancy.Of(&batch.Events[o.done-1].EventData), "events", o.ran, "took", took, "remedy", "append fewer events at once")
}

// neighbourWaits reports whether a tenant without a burst has work: in the batch, later in the log, or in a backlog.
func (l *batchLoop) neighbourWaits(batch Batch) (bool, error) {
	b := &l.bursts
	except := slices.Concat(b.tenants, slices.Sorted(maps.Keys(l.Blocked.Behind())), []string{""})
	isNeighbour := func(e eventstore.RecordedEvent) bool { return !slices.Contains(except, tenancy.Of(&e.EventData)) }
	if l.catchingUp() > 0 || slices.ContainsFunc(batch.Events, isNeighbour) {
		return true, nil
	}
	if !slices.Equal(except, b.searchedFor) {
		b.searchedFor = except
		b.searchedTo = 0
	} else if time.Since(b.searchedAt) < burstPatience {
		return false, nil
	}
	found, through, err := eventlog.Reader{DB: l.Pool.Work, Schema: l.w.spec.Store}.FindNeighbour(l.work, eventlog.NeighbourQuery{
		After: max(b.searchedTo, batch.Floor.Ordinal()), Except: except, Types: l.filter.Types, FirstPartition: l.First, LastPartition: l.Last,
	})
	if err != nil {
		return false, l.sourceError(err)
	}
	if !found {
		b.searchedTo = through
		b.searchedAt = time.Now()
	}
	return found, nil
}

// waitsInBacklog reports whether e joins a backlog of its tenant, and records that in c. It starts a backlog for a burst,
// and for a tenant whose backlog in Rebuild.Ceiling has e.
func (l *batchLoop) waitsInBacklog(c *parking.Changes, e *eventstore.RecordedEvent) bool {
	tenant := tenancy.Of(&e.EventData)
	if b, behind := c.BacklogOf(tenant, e.Partition); behind {
		if l.backlogs.draining || e.Position.Before(b.First) { // a partition can lag behind the one that began the backlog
			return false
		}
		c.Skip(b.Key, e.Position)
		return true
	}
	if b, waits := l.ceiling.BacklogWith(tenant, e); waits {
		return l.setAside(c, e, max(b.FirstPartition, l.First), min(b.LastPartition, l.Last))
	}
	return l.bursts.leaving[tenant] && l.setAside(c, e, l.First, l.Last)
}

// mayLag reports whether a tenant may get a backlog for any reason.
func (l *batchLoop) mayLag() bool { return l.setsAside || l.w.spec.HasTenants && l.guardsCommits() }

// setAside starts a backlog with e in a range of partitions, and reports whether that was possible.
func (l *batchLoop) setAside(c *parking.Changes, e *eventstore.RecordedEvent, first, last int) bool {
	tenant := tenancy.Of(&e.EventData)
	if _, behind := c.BacklogOf(tenant, e.Partition); behind || !l.mayLag() || tenant == "" || c.TenantsBehind() >= maxBehind {
		return false
	}
	for partition := first; partition <= last; partition++ {
		if !l.reached.At(partition).Before(e.Position) { // the backlog would include events that have been applied
			return false
		}
	}
	c.SetAside(tenant, e, first, last, l.Retrier.Now())
	return true
}

// mayBlock reports whether a tenant has room for another blocked key. It may have as many as are still free, so that
// one tenant takes at most half of Config.MaxParked.
func (l *batchLoop) mayBlock(c *parking.Changes, tenant string) bool {
	own, all := c.Keys(tenant)
	return own < l.Config.MaxParked-all
}
