package consumer

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// outdated reports whether only newer code can get past err. The trigger fence_projection shares its SQLSTATE with
// other causes.
func outdated(err error) bool {
	return errors.Is(err, eventstore.ErrNewerVersion) || pgsql.Is(err, "DB006") && strings.Contains(err.Error(), "would skip events")
}

// outdatedWait is since when a worker has been unable to get past a checkpoint.
type outdatedWait struct {
	floor eventstore.Position
	since time.Time
}

// releaseOutdated releases the lease and tells operators why, and for how long the worker has waited. The error is
// not stored, because a handler may have added personal data to it.
func (w *Worker) releaseOutdated(ctx context.Context, l *lease) {
	if floor := w.Status().Applied; w.outdated.since.IsZero() || w.outdated.floor != floor {
		w.outdated = outdatedWait{floor, time.Now()}
	}
	bounded, cancel := l.pool.Latency.WithTimeout(context.WithoutCancel(ctx), w.leaseTimeout())
	defer cancel()
	if l.ReleaseOutdated(bounded, l.pool.Work, time.Since(w.outdated.since)) != nil {
		l.release(ctx)
	}
}

// yield gives newer processes time to take the segment. The worker holds no lease.
func (w *Worker) yield(ctx context.Context, cause error) {
	why := registry.NeedsNewerCode + ": " + cause.Error()
	w.become(Waiting, why)
	w.probing = true
	if w.member != nil {
		w.member.withdraw(why)
	}
	backoff.Sleep(ctx, 3*w.standbyPoll())
}

func (w *Worker) standbyPoll() time.Duration { return min(w.cfg.Lease/4, time.Second) }

// withdraw assigns the segments to the other members for one lease.
func (m *Member) withdraw(why string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.withdrawn, m.returns = why, time.Now().Add(m.cfg.Lease)
}

// presence reports whether the member has withdrawn, and whether it returns now.
func (m *Member) presence() (absent, returning bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if returning = m.withdrawn != "" && time.Now().After(m.returns); returning {
		m.withdrawn = ""
	}
	return m.withdrawn != "", returning
}
