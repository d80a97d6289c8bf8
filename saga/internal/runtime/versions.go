package runtime

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
)

// versionWatch tracks whether a newer version is installed. A process that lacks it leaves the events to others, because
// it would skip those that only the newer version reads. It still processes timers, replies and operator actions.
type versionWatch struct {
	mu    sync.Mutex
	why   string   // reason to stand by; empty: none
	types []string // read by any version
	ownerWatch
}

// ownerWatch detects that no process handles the events.
type ownerWatch struct {
	missingSince time.Time // zero: one does
	committed    time.Time // the last commit at missingSince
	epoch        int64     // of the last owner seen
	ownedSince   time.Time // by that owner; zero: no owner
}

// observe records the state of the lease. A lease outlives a crashed process, so only a commit or an owner that stays for
// two leases counts as healthy.
func (a *ownerWatch) observe(now time.Time, owned bool, epoch int64, committed time.Time, lease time.Duration) {
	gone := !owned || !a.ownedSince.IsZero() && a.epoch != epoch
	switch {
	case !owned:
		a.ownedSince = time.Time{}
	case gone || a.ownedSince.IsZero():
		a.ownedSince, a.epoch = now, epoch
	}
	switch {
	case a.missingSince.IsZero() && gone:
		a.missingSince, a.committed = now, committed
	case !committed.Equal(a.committed), !a.ownedSince.IsZero() && now.Sub(a.ownedSince) > 2*lease:
		a.missingSince = time.Time{}
	}
}

// filter includes the types of versions that this process lacks, so that their events are buffered.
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
		return sg.Store.Announce(ctx, tx, sg.versions)
	})
}

// Outdated returns the reason to leave the events to other processes, if any. A process whose version was withdrawn
// announces it again, and older processes wait one lease for that.
func (sg *Saga) Outdated(ctx context.Context, db pgsql.Conn) (string, error) {
	own := sg.newest.Version()
	stored, err := sg.Store.ReadNewest(ctx, db, sg.cfg.Lease)
	if err == nil && stored.Version < own {
		if pool := sg.pool.Load(); pool != nil {
			db = pool.Work // the lease connection must not wait for row locks
		}
		if err = sg.Announce(ctx, db); err == nil {
			sg.log.Warn("a version of the saga was withdrawn, but this program has it and runs: it is the newest again",
				"version", own, "withdrawn_to", stored.Version, "by", stored.Actor, "reason", stored.Reason)
			stored, err = sg.Store.ReadNewest(ctx, db, sg.cfg.Lease)
		}
	}
	if err != nil {
		return "", err
	}
	newest := stored.Version
	why := ""
	switch {
	case newest > own:
		why = fmt.Sprintf("version %d is installed, and this program has none above %d: it leaves the events to programs that have it", newest, own)
	case stored.JustWithdrawn:
		why = fmt.Sprintf("a version above %d was withdrawn just now: programs that have it and still run have %v to say so", newest, sg.cfg.Lease)
	}
	e := &sg.versionWatch
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case why == e.why:
	case newest > own:
		sg.log.Warn("a newer version of the saga is installed: its events are left to programs that have it", "newest", newest, "has", own)
	case stored.JustWithdrawn:
		sg.log.Info("a newer version of the saga was withdrawn: its events are taken soon, unless a program that has it runs", "newest", newest, "by", stored.Actor, "reason", stored.Reason)
	default:
		sg.log.Info("a newer version of the saga was withdrawn: its events are taken", "newest", newest, "has", own)
	}
	e.why, e.types = why, stored.Types
	if newest <= own {
		e.ownerWatch = ownerWatch{}
	} else {
		e.observe(time.Now(), stored.Owned, stored.Epoch, stored.Committed, sg.cfg.Lease)
	}
	return why, nil
}

// standbyReason returns why this process stands by. missing is set once no process has handled the events for six
// leases, which leaves time for a deployment.
func (sg *Saga) standbyReason() (why string, missing time.Time) {
	e := &sg.versionWatch
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.missingSince.IsZero() && time.Since(e.missingSince) > 6*sg.cfg.Lease {
		return e.why + ", and none takes them: run one, and see that it stays; when it does not come back, `daybook saga withdraw`", e.missingSince
	}
	return e.why, time.Time{}
}
