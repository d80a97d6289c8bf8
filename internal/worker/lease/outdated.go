package lease

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// IsOutdated reports whether err can only be resolved by running newer code. It matches the error text of the trigger
// fence_projection, because other causes have the same SQLSTATE.
func IsOutdated(err error) bool {
	return errors.Is(err, eventstore.ErrNewerVersion) || pgsql.Is(err, "DB006") && strings.Contains(err.Error(), "would skip events")
}

// releaseOutdated releases the lease and records for operators that the segment needs newer code, and since when. The
// error is not stored, because a handler may have added personal data to it.
func (w *Worker) releaseOutdated(ctx context.Context, t *Term) {
	if w.outdatedSince.IsZero() || w.outdatedAt.floor != t.applied.floor {
		w.outdatedAt, w.outdatedSince = t.applied, time.Now()
	}
	bounded, cancel := t.uncancellable(ctx)
	defer cancel()
	if t.lease.ReleaseOutdated(bounded, t.Pool.Work, time.Since(w.outdatedSince)) != nil {
		t.release(ctx)
	}
}

// yieldToNewerCode gives newer processes time to take the segment. The worker holds no lease.
func (w *Worker) yieldToNewerCode(ctx context.Context, cause error) {
	reason := registry.NeedsNewerCode + ": " + cause.Error()
	w.recordFailure(cause)
	w.SetState(Waiting, reason)
	w.recovering = true
	if w.member != nil {
		w.member.withdraw(reason)
	}
	backoff.Sleep(ctx, 3*w.standbyPoll())
}

// withdraw leaves all segments to the other members for the duration of one lease.
func (m *Member) withdraw(reason string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.withdrawReason, m.rejoinAt = reason, time.Now().Add(m.cfg.Lease)
}

// presence reports whether the member has withdrawn, and whether it rejoins now.
func (m *Member) presence() (absent, rejoining bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if rejoining = m.withdrawReason != "" && time.Now().After(m.rejoinAt); rejoining {
		m.withdrawReason = ""
	}
	return m.withdrawReason != "", rejoining
}
