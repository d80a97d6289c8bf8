package inboxworker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	brokers "github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/messaging/subscribe"
	"github.com/daybook-go/daybook/internal/worker/lease"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// refusalLogInterval is the minimum time between two log records about messages that are refused for the same reason.
const refusalLogInterval = time.Minute

// state holds the values that Stats, Lag and Health report.
type state struct {
	log *slog.Logger

	received, repeated, refused, stored atomic.Int64

	broker       subscribe.Status
	brokerFailed atomic.Bool // as last logged

	mu               sync.Mutex
	gaps             []inbox.Gap
	lag              time.Duration
	lagAt            time.Time
	loggedUnreadable time.Time
	loggedEpoch      time.Time
	loggedDeleted    time.Time
}

// Stats implements [inbox.Inbox.Stats].
func (in *Inbox) Stats() inbox.Stats {
	s := &in.state
	return inbox.Stats{Received: s.received.Load(), Repeated: s.repeated.Load(), Refused: s.refused.Load(), Stored: s.stored.Load()}
}

// Lag implements [inbox.Inbox.Lag].
func (in *Inbox) Lag() inbox.Lag {
	in.state.mu.Lock()
	defer in.state.mu.Unlock()
	return inbox.Lag{Delay: in.state.lag, At: in.state.lagAt, Subscribed: in.state.broker.Subscribed(), Gaps: slices.Clone(in.state.gaps)}
}

// Health implements [inbox.Inbox.Health].
func (in *Inbox) Health(context.Context) eventstore.Health {
	s := in.worker.Status()
	since, obstacle := in.obstacle()
	switch {
	case !in.life.Running():
		s = lease.Status{State: "not running", Reason: "call Run", Since: s.Since}
	case s.State != lease.Running:
	case obstacle != nil:
		s.State, s.Reason, s.Since = lease.Waiting, obstacle.Error(), since
		if errors.As(obstacle, new(*inbox.GapError)) {
			s.State = "gap"
		}
	}
	return s.Health(fmt.Sprintf("inbox %s v%d of %s", in.ref.Name, in.ref.Version, in.cfg.Topic))
}

// obstacle returns the failure of the broker or else the first overdue gap, and when it began.
func (in *Inbox) obstacle() (since time.Time, err error) {
	if since, err = in.state.broker.Failure(); err != nil {
		return since, err
	}
	in.state.mu.Lock()
	defer in.state.mu.Unlock()
	if len(in.state.gaps) == 0 {
		return time.Time{}, nil
	}
	gap := &inbox.GapError{Inbox: in.ref.Name, Topic: in.cfg.Topic, Gap: in.state.gaps[0]}
	return gap.Since, report.Mark(gap, report.Gap, fmt.Sprintf("topic %q", in.cfg.Topic))
}

// logBroker logs the start and the end of an outage.
func (s *state) logBroker(failure error) {
	switch changed := s.brokerFailed.Swap(failure != nil) != (failure != nil); {
	case changed && failure != nil:
		s.log.Warn("inbox cannot subscribe; retrying", "reason", failure.Error())
	case changed:
		s.log.Info("inbox subscribed")
	}
}

func (s *state) recordLag(recorded, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag, s.lagAt = max(now.Sub(recorded), 0), now
}

// mayLog reports whether refusalLogInterval has passed since *last, and if so sets it to now.
func (s *state) mayLog(last *time.Time, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !last.IsZero() && now.Sub(*last) < refusalLogInterval {
		return false
	}
	*last = now
	return true
}

func (s *state) dropEarlierEpoch(epoch uuid.UUID) {
	refused := s.refused.Add(1)
	if s.mayLog(&s.loggedEpoch, time.Now()) {
		s.log.Warn("dropped a message of an earlier epoch; if this continues, stop the relay of the replaced database", "epoch", epoch, "refused", refused)
	}
}

func (s *state) dropDeleted(tenant string) {
	refused := s.refused.Add(1)
	if s.mayLog(&s.loggedDeleted, time.Now()) {
		s.log.Warn("dropped a message of a deleted tenant; delete the tenant at the publisher too", "tenant", tenant, "refused", refused)
	}
}

func (s *state) logUnreadable(now time.Time, err error) {
	if s.mayLog(&s.loggedUnreadable, now) {
		s.log.Warn("unreadable message parked as a dead letter; check its sender", "error", err.Error(), "refused", s.refused.Load())
	}
}

// setGaps replaces the overdue gaps. It logs the gaps that opened or closed, and reports the new ones to the Observer.
func (in *Inbox) setGaps(gaps []inbox.Gap) {
	in.state.mu.Lock()
	before := in.state.gaps
	in.state.gaps = gaps
	in.state.mu.Unlock()
	hasPartition := func(all []inbox.Gap, p int) bool {
		return slices.ContainsFunc(all, func(g inbox.Gap) bool { return g.Partition == p })
	}
	for _, g := range gaps {
		if hasPartition(before, g.Partition) {
			continue
		}
		err := &inbox.GapError{Inbox: in.ref.Name, Topic: in.cfg.Topic, Gap: g}
		in.state.log.Error("inbox has a gap", "partition", g.Partition, "error", err.Error())
		in.cfg.Observer.ObserveFailure(eventstore.FailureObservation{
			Consumer: in.ref.Name, Version: in.ref.Version, Topic: in.cfg.Topic, Kind: eventstore.Transient, Parked: true, Err: err,
		})
	}
	for _, g := range before {
		if !hasPartition(gaps, g.Partition) {
			in.state.log.Info("inbox gap closed", "partition", g.Partition)
		}
	}
}

// Findings returns the broker's settings that can lose the inbox's messages, such as a size limit. Each result is a
// daybook.Finding. An App calls it at start-up and then hourly. It returns nothing unless the subscriber is an
// [outbox.Broker] or comes from its Durable method, also behind a wrapper.
func (in *Inbox) Findings(ctx context.Context) ([]finding.Finding, error) {
	auditor := brokers.FindAudited(in.subscriber, in.state.broker.Durable)
	if auditor.Unreadable {
		in.state.log.Info("inbox: the broker's settings are not checked, because Daybook cannot see into the subscriber",
			"subscriber", fmt.Sprintf("%T", in.subscriber), "remedy", "if it wraps the result of Broker.Durable, embed that in a struct")
	}
	if auditor.Value == nil {
		return nil, nil
	}
	found, err := auditor.Value.Audit(ctx, in.cfg.Topic)
	if _, direct := in.subscriber.(brokers.AuditedSubscriber); !direct {
		for i := range found {
			found[i].Suspicion = true // the wrapper may read another topic
		}
	}
	return found, err
}
