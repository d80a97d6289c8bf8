package overview

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/blocking"
	"github.com/daybook-go/daybook/internal/store/bulk"
	"github.com/daybook-go/daybook/internal/worker/report"
)

// maxLocks is the number of holders that get a line.
const maxLocks = 3

// readLocks finds the locks on the tables of the store and its projections, and a missing standby. It waits for none of
// them, but watches a new lock until it has ended or is lasting, for at most half of the remaining time.
func (r *reader) readLocks(ctx context.Context, observer *blocking.Observer) error {
	if err := r.sources.Probe(ctx, r.pool); err != nil {
		return err
	}
	r.refused = r.sources.Summary()
	var placesRead bool
	matters := func(l blocking.Lock) bool {
		if l.Schema != r.Schema && !placesRead {
			placesRead = true
			r.readPlaces(ctx)
		}
		return l.Schema == r.Schema || r.places.Owner(l.Schema, l.Parent) != ""
	}
	scene, err := observer.Settle(ctx, r.pool, r.Schema, matters)
	r.holds = scene.Holds
	r.Standbys = scene.Standbys
	r.absent = scene.Absent
	r.readsWait = scene.Any(func(l blocking.Lock) bool { return l.BlocksReads && matters(l) })
	var named []blocking.Lock
	for _, h := range scene.Holds {
		h = h.Only(func(l blocking.Lock) bool { return l.IsLasting() && matters(l) })
		if len(r.Locks) < maxLocks && slices.ContainsFunc(h.Locks, func(l blocking.Lock) bool { return !hasTable(named, l) }) {
			r.Locks = append(r.Locks, h)
			named = append(named, h.Locks...)
		}
	}
	return err
}

func hasTable(all []blocking.Lock, l blocking.Lock) bool {
	return slices.ContainsFunc(all, func(o blocking.Lock) bool { return o.Schema == l.Schema && o.Parent == l.Parent })
}

// readPlaces ignores errors, because the consumers are read from the same table.
func (r *reader) readPlaces(ctx context.Context) {
	_ = bulk.Tx{ReadOnly: true, LockTimeout: blocking.Impatience}.Run(ctx, r.pool, func(tx pgx.Tx) (err error) {
		r.places, err = versions.ReadPlaces(ctx, tx, r.Schema)
		return err
	})
}

// HeldUp reports whether work waits for a lock on a table or for a standby.
func (r Reading) HeldUp() bool { return len(r.Locks) > 0 || r.Standbys != nil }

// noteBlockedAppends finds a transaction for whose rows or keys appends wait, even if it hides no commits.
func (r *Reading) noteBlockedAppends() {
	for _, h := range r.holds {
		if age := h.Age(); h.BlocksAppends && age > max(r.Log.Stall, time.Second) && r.Log.Stall < stallLimit {
			r.Log.Blocker = &Blocker{PID: h.Holder.PID, Application: h.Holder.Application, Prepared: h.Holder.Prepared}
			r.Log.Stall = age
			r.Log.blocksAppends = true
		}
	}
}

// checkWaits reports what holds up the database. It follows the other rules, because it completes their problems.
func (r *Reading) checkWaits() {
	r.checkStandbys()
	r.checkHost()
	for _, h := range r.Locks {
		summary := h.Summary()
		if n := len(h.Waiters); n > 0 {
			summary += fmt.Sprintf(" It holds up %s.", count(n, "session"))
		}
		about := Problem{Age: h.Age(), explains: r.explainedByLock(h), waits: h.AwaitsStandby}
		r.report(about, escalate(len(h.Waiters) > 0, Warning, Critical), TableLocked, summary, h.Remedy())
	}
	r.nameHolder()
}

// explainedByLock returns the rule for the problems that follow from h. A lock on the tables of a projection makes only
// that projection late. A lock that nobody waits for explains no late work: its worker would be waiting.
func (r *Reading) explainedByLock(h blocking.Hold) func(Problem) bool {
	locks := func(projection string) bool {
		return slices.ContainsFunc(h.Locks, func(l blocking.Lock) bool { return r.places.Owner(l.Schema, l.Parent) == projection })
	}
	return func(p Problem) bool {
		switch {
		case p.Kind == TableLocked:
			return false
		case p.Kind == SafeHeadStalled:
			return h.Involves(r.Log.Blocker.PID)
		case p.Kind == LongTransaction:
			return h.Involves(r.oldest.pid)
		case p.Kind == Unreadable:
			return p.waits && r.readsWait
		case h.Holder.Open > 0 && !p.beganWithin(h.Holder.Open):
			return false
		case locks(""): // a table of the store
			return p.waits || len(h.Waiters) > 0 && p.isLate()
		case p.Subject.Consumer != "":
			return locks(p.Subject.Consumer) && (p.waits || p.isLate())
		}
		return p.waits
	}
}

// nameHolder completes the failures that a lock on a row, or on a table of the application, has caused.
func (r *Reading) nameHolder() {
	i := slices.IndexFunc(r.holds, func(h blocking.Hold) bool { return h.Waited > 0 && h.Age() >= time.Second })
	waitedFor := i >= 0
	if !waitedFor { // the worker is between two attempts
		i = slices.IndexFunc(r.holds, func(h blocking.Hold) bool { return len(h.Locks) > 0 })
	}
	if i < 0 {
		return
	}
	for j := range r.Problems {
		switch p := &r.Problems[j]; {
		case p.cause == causes[report.Locked]:
			p.Summary += " " + r.holds[i].Summary()
			p.Remedy = r.holds[i].Remedy()
		case p.Kind == WorkFailing && p.waits && waitedFor:
			p.Summary += " " + r.holds[i].Summary()
			p.Remedy = r.holds[i].Remedy() + " Otherwise: " + p.Remedy
		}
	}
}
