package limits

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/command/dispatch/queue"
	"github.com/daybook-go/daybook/internal/worker/service"
)

const (
	// maxRenewEvery also bounds how long a keeper takes to notice that another process has asked for its limit.
	maxRenewEvery = 2500 * time.Millisecond
	// A keeper gives up an unused lease after idleAfter if new commands may arrive in another process, and otherwise
	// after maxRenewEvery.
	idleAfter = 500 * time.Millisecond
	// A process that was refused tries again after a quarter of the time that it has waited, within these bounds.
	minRetry, maxRetry = 50 * time.Millisecond, time.Second
	// errorRetry is the pause after an error, and that of a process which has asked for the limit.
	errorRetry = 200 * time.Millisecond
	// patience is how long a keeper has to find the waiting commands before another process asks for its limit.
	patience = 2 * time.Second
	// The directory counts as unreachable once it has failed for fallBackAfter, until forgetFailure after its last failure.
	fallBackAfter, forgetFailure = 2 * time.Second, 10 * time.Second
)

// lease is the right to run the commands under a limit, as recorded in one store. It has a goroutine while it is
// requested or taken.
type lease struct {
	limiter *limiter
	member  *Member // supplies the settings
	db      *pgxpool.Pool
	wake    chan struct{}
	// stop waits for the goroutine, and cancels it when its argument ends. It is nil if there is none.
	stop func(context.Context)

	requested bool
	taken     bool // the rows name this process, although they may have expired
	yielding  bool // another process is next, so no attempt starts
	until     time.Time
	usedAt    time.Time
	nextTry   time.Time // to take or renew it

	refusedSince, failingSince time.Time // zero unless the last try has ended that way
	triedAt                    time.Time
}

func newLease(m *limiter, member *Member, db *pgxpool.Pool) *lease {
	return &lease{limiter: m, member: member, db: db, wake: make(chan struct{}, 1)}
}

func (l *lease) notify() { backoff.Wake(l.wake) }

func (l *lease) isHeld(now time.Time) bool {
	return l.until.Sub(now) > min(lastMoment, l.member.cfg.Lease/4)
}

func (l *lease) isUnreachable(now time.Time) bool {
	return !l.failingSince.IsZero() && l.triedAt.Sub(l.failingSince) >= fallBackAfter && now.Sub(l.triedAt) < forgetFailure
}

// delay returns 0 if the lease admits attempts, and otherwise when to ask again.
func (l *lease) delay(now time.Time) time.Duration {
	if l.isHeld(now) && !l.yielding {
		return 0
	}
	return max(l.nextTry.Sub(now), 0) + takingDelay
}

// seats returns the seats that need the lease.
func (l *lease) seats() []*Seat {
	return slices.DeleteFunc(slices.Clone(l.limiter.seats), func(s *Seat) bool { return s.home != l && s.own != l })
}

func (l *lease) isClosed() bool {
	return !slices.ContainsFunc(l.seats(), func(s *Seat) bool { return !s.member.left })
}

// isOccupied reports whether handlers occupy places that the next keeper would not count.
func (l *lease) isOccupied() bool {
	return l.limiter.Concurrency > 0 && slices.ContainsFunc(l.seats(), func(s *Seat) bool {
		return s.running > 0 || len(s.member.cfg.Abandoned(s.limit)) > 0
	})
}

// request takes the lease in the background, unless that was refused a moment ago.
func (l *lease) request(now time.Time) {
	if l.taken || l.requested || now.Before(l.nextTry) {
		return
	}
	if l.requested = true; l.stop != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	l.stop = func(deadline context.Context) {
		defer context.AfterFunc(deadline, cancel)()
		<-done
	}
	go func() {
		defer close(done)
		defer cancel()
		for step := l.nextStep(ctx); step != nil; step = l.nextStep(ctx) {
			step(ctx)
		}
	}()
}

// nextStep returns what the goroutine does next, or nil if it ends.
func (l *lease) nextStep(ctx context.Context) func(context.Context) {
	g := l.member.group
	g.mu.Lock()
	defer g.mu.Unlock()
	now, closed, occupied := time.Now(), l.isClosed(), l.isOccupied()
	if ctx.Err() != nil || closed && occupied {
		l.drop()
	} else if l.requested && !closed {
		return l.keep
	}
	if !l.taken {
		l.requested = false
		l.stop = nil
		return nil
	}
	if slices.ContainsFunc(l.seats(), func(s *Seat) bool { return s.hasDemand(now) && (s.home == l || s.homeDelay(now) == 0) }) {
		l.usedAt = now
	}
	idle := idleAfter
	if g.leadsAll() {
		idle = maxRenewEvery
	}
	switch {
	case !occupied && (closed || l.yielding || now.Sub(l.usedAt) >= idle):
		l.drop()
		return l.giveUp
	case !now.Before(l.nextTry):
		return l.keep
	}
	pause := min(l.nextTry.Sub(now), idleAfter/2)
	return func(ctx context.Context) { backoff.SleepOrWake(ctx, pause, l.wake) }
}

func (l *lease) drop() {
	l.taken = false
	l.yielding = false
	l.until = time.Time{}
	l.nextTry = time.Time{}
}

// giveUp makes one attempt to end the lease. Otherwise it expires.
func (l *lease) giveUp(ctx context.Context) {
	m := l.member
	m.group.mu.Lock()
	startsIn := max(time.Until(l.limiter.next), 0)
	m.group.mu.Unlock()
	if err := m.change(ctx, l.db, func(b *pgx.Batch) { m.cfg.Table.GiveUp(b, m.Identity(), l.limiter.types(), startsIn) }); err != nil {
		m.cfg.Logger.Debug("dispatcher: giving up a limit failed", "error", err.Error())
	}
}

// keep takes or renews the lease.
func (l *lease) keep(ctx context.Context) {
	m, began, types := l.member, time.Now(), l.limiter.types()
	var got queue.Keeping
	err := m.change(ctx, l.db, func(b *pgx.Batch) { m.cfg.Table.Keep(b, m.Identity(), types, l.limiter.interval(), &got) })
	asked := err == nil && got.Refused && l.askIfNeglected(ctx, types)

	m.group.mu.Lock()
	now := time.Now()
	if now.Sub(l.triedAt) > forgetFailure {
		l.failingSince = time.Time{}
	}
	first, wasUnreachable := l.failingSince.IsZero(), l.isUnreachable(now)
	switch {
	case err != nil:
		l.noteFailure(began, now)
	case got.Refused:
		l.noteRefusal(asked, now)
	default:
		l.noteSuccess(got, began, now)
	}
	l.triedAt = now
	l.requested = false
	fellBack := l == l.limiter.directory && !wasUnreachable && l.isUnreachable(now)
	for _, s := range l.seats() {
		if s.hasDemand(now) {
			s.request(now)
			s.member.cfg.Wake()
		}
	}
	m.group.mu.Unlock()

	if fellBack {
		m.host.Report(unreachableFinding(types[0]))
	} else if err != nil && first && ctx.Err() == nil && !service.Unavailable(err) {
		m.cfg.Logger.Warn("dispatcher: keeping a limit failed, so its commands wait; will retry", "type", types[0], "error", err.Error())
	}
}

func (l *lease) noteFailure(began, now time.Time) {
	if l.failingSince.IsZero() {
		l.failingSince = began
	}
	l.nextTry = now.Add(min(errorRetry, l.member.cfg.Lease/4))
}

func (l *lease) noteRefusal(asked bool, now time.Time) {
	if l.refusedSince.IsZero() || now.Sub(l.triedAt) > trustWaiting {
		l.refusedSince = now
	}
	l.failingSince = time.Time{}
	l.drop()
	l.nextTry = now.Add(min(max(now.Sub(l.refusedSince)/4, minRetry), maxRetry))
	if asked {
		l.nextTry = now.Add(errorRetry)
	}
}

func (l *lease) noteSuccess(got queue.Keeping, began, now time.Time) {
	duration := l.member.cfg.Lease
	if !l.taken {
		l.usedAt = now
	}
	l.taken = true
	l.until = began.Add(duration)
	l.nextTry = began.Add(min(duration/4, maxRenewEvery))
	l.refusedSince = time.Time{}
	l.failingSince = time.Time{}
	// An abandoned handler may never return, and nothing would start meanwhile.
	l.yielding = got.Wanted && (l.limiter.Concurrency == 0 || l.limiter.abandoned().All == 0)
	l.limiter.delayStart(min(got.StartsIn, l.limiter.interval())) // the earlier keeper may have had a lower rate
}

// askIfNeglected asks for the lease if its keeper does not run the commands that wait here, because it lacks their shard
// or the code for them. It reports whether it has asked.
func (l *lease) askIfNeglected(ctx context.Context, types []string) bool {
	m, now := l.member, time.Now()
	waiting := map[*Member][]string{}
	m.group.mu.Lock()
	if !l.refusedSince.IsZero() && now.Sub(l.refusedSince) >= patience && now.Sub(l.triedAt) <= trustWaiting {
		for _, s := range l.seats() {
			for lane := range s.waiting {
				if s.hasDemand(now) && !slices.Contains(waiting[s.member], lane.Type) {
					waiting[s.member] = append(waiting[s.member], lane.Type)
				}
			}
		}
	}
	m.group.mu.Unlock()
	for at, waitingTypes := range waiting {
		var neglected bool
		err := at.transact(ctx, at.cfg.DB, func(b *pgx.Batch) { at.cfg.Table.Neglected(b, at.Identity(), waitingTypes, &neglected) })
		if err == nil && neglected {
			if err = m.change(ctx, l.db, func(b *pgx.Batch) { m.cfg.Table.Ask(b, m.Identity(), types) }); err == nil {
				return true
			}
		}
		if err != nil {
			m.cfg.Logger.Debug("dispatcher: asking for a limit failed; will retry", "error", err.Error())
		}
	}
	return false
}
