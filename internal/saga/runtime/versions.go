package runtime

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// versionWatch tracks whether a newer version of the saga is installed. A process that lacks that version leaves the
// events to other processes, because it would skip the events that only the newer version reads. It still processes
// timers, replies and operator actions.
type versionWatch struct {
	mu    sync.Mutex
	why   string   // why this process stands by; empty if it does not
	types []string // the event types that any version reads
	ownerWatch
}

// ownerWatch detects when no process handles the saga's events.
type ownerWatch struct {
	missingSince time.Time // since when none has; zero if a process handles them
	lastCommit   time.Time // the time of the last commit, as of missingSince
	epoch        int64     // the fencing token of the last owner seen
	ownedSince   time.Time // when that owner was first seen; zero if there is no owner
}

// observe records the state of the lease. A lease outlives a crashed process, so only a commit or an owner that stays for
// two leases counts as healthy.
func (w *ownerWatch) observe(now time.Time, owned bool, epoch int64, committed time.Time, lease time.Duration) {
	gone := !owned || !w.ownedSince.IsZero() && w.epoch != epoch
	switch {
	case !owned:
		w.ownedSince = time.Time{}
	case gone || w.ownedSince.IsZero():
		w.ownedSince, w.epoch = now, epoch
	}
	switch {
	case w.missingSince.IsZero() && gone:
		w.missingSince, w.lastCommit = now, committed
	case !committed.Equal(w.lastCommit), !w.ownedSince.IsZero() && now.Sub(w.ownedSince) > 2*lease:
		w.missingSince = time.Time{}
	}
}

// filter selects the events to read. It includes the types of versions that this process lacks, so that their events
// are buffered.
func (sg *Saga) filter() eventstore.Filter {
	if sg.reactor != nil {
		return eventstore.Filter{Types: sg.types}
	}
	sg.versionWatch.mu.Lock()
	defer sg.versionWatch.mu.Unlock()
	return eventstore.Filter{Types: distinct(slices.Concat(sg.versionWatch.types, sg.types))}
}

// Announce records the newest version of this process in the store.
func (sg *Saga) Announce(ctx context.Context, db pgsql.Conn) error {
	return pgx.BeginTxFunc(ctx, db, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
		if err := sg.Store.Announce(ctx, tx, sg.versions); err != nil || sg.reactor != nil {
			return err
		}
		return sg.reviewDrops(ctx, tx)
	})
}

// Outdated returns the reason why this process must leave the events to others, or "". If this process's version was
// withdrawn, Outdated announces it again. Older processes wait one lease for that to happen.
func (sg *Saga) Outdated(ctx context.Context, db pgsql.Conn) (string, error) {
	own := sg.newest.Version()
	stored, err := sg.Store.ReadNewest(ctx, db, sg.cfg.Lease)
	if err == nil && stored.Version < own {
		if pool := sg.pool.Load(); pool != nil {
			db = pool.Work // the lease connection must not wait for row locks
		}
		if err = sg.Announce(ctx, db); err == nil {
			sg.log.Warn("a version of the saga was withdrawn, but this process still runs it: it is the newest again",
				"version", own, "withdrawn_to", stored.Version, "by", stored.Actor, "reason", stored.Reason)
			stored, err = sg.Store.ReadNewest(ctx, db, sg.cfg.Lease)
		}
	}
	if err != nil {
		return "", err
	}
	newest, why := stored.Version, ""
	switch {
	case newest > own:
		why = fmt.Sprintf("version %d is installed, and this process has none above %d: it leaves the events to processes that have that version", newest, own)
	case stored.JustWithdrawn:
		why = fmt.Sprintf("a version above %d was withdrawn just now: processes that still run it have %v to announce it again", newest, sg.cfg.Lease)
	}
	w := &sg.versionWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case why == w.why:
	case newest > own:
		sg.log.Warn("a newer version of the saga is installed: this process leaves the events to processes that have it", "newest", newest, "has", own)
	case stored.JustWithdrawn:
		sg.log.Info("a newer version of the saga was withdrawn: this process will resume its events soon, unless another process still runs that version", "newest", newest, "by", stored.Actor, "reason", stored.Reason)
	default:
		sg.log.Info("a newer version of the saga was withdrawn: this process resumes its events", "newest", newest, "has", own)
	}
	w.why, w.types = why, stored.Types
	if newest <= own {
		w.ownerWatch = ownerWatch{}
	} else {
		w.observe(time.Now(), stored.Owned, stored.Epoch, stored.Committed, sg.cfg.Lease)
	}
	return why, nil
}

// standbyReason returns the reason why this process stands by. missing is the time since which no process has handled
// the events. It is zero for the first six leases, to allow for a deployment.
func (sg *Saga) standbyReason() (why string, missing time.Time) {
	w := &sg.versionWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.missingSince.IsZero() && time.Since(w.missingSince) > 6*sg.cfg.Lease {
		return w.why + ", but none is processing them: start one and keep it running, or run `daybook saga withdraw` after a rollback", w.missingSince
	}
	return w.why, time.Time{}
}
