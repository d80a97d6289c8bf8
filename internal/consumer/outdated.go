package consumer

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/pgsql"
)

// outdated reports whether only newer code can get past err. The trigger fence_projection shares its SQLSTATE with
// other causes.
func outdated(err error) bool {
	return errors.Is(err, eventstore.ErrNewerVersion) || pgsql.Is(err, "DB006") && strings.Contains(err.Error(), "would skip events")
}

// yield gives newer processes time to take the segment. The worker holds no lease.
func (w *Worker) yield(ctx context.Context, cause error) {
	why := "waiting for a process with newer code: " + cause.Error()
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
