package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// Sender sends one mirror while one version of its view is active. Any number of processes may run it.
type Sender struct {
	Ref
	Version int
	Pool    *service.Pool
	Logger  *slog.Logger
	// Lease is the time after which another process takes over from a dead one. Timeout limits a call.
	Lease, Timeout time.Duration
	// Source returns false unless the version is active and complete. It must not block.
	Source func() (Source, bool)

	queues   queues
	pace     *demand.Pace
	tracker  report.Tracker
	loggedAt time.Time
}

func (s *Sender) leaseTime() time.Duration { return s.Pool.Latency.Extend(s.Lease) }

// demandName differs from the name of every consumer.
func (r Ref) demandName() string { return "mirror " + r.Name }

// Hurry makes the senders of all processes look for work now.
func (r Ref) Hurry(ctx context.Context, asker *demand.Asker) {
	asker.Attend(ctx, time.Nanosecond, r.demandName())
}

// Run sends until ctx ends. It returns once the user's function has.
func (s *Sender) Run(ctx context.Context) {
	s.queues = newQueues()
	s.pace = demand.NewPace(s.demandName())
	defer s.pace.Leave()
	defer s.Pool.Reporter(s.Store).Add(s.Logger, s.describe)()
	for idle := (backoff.Exponential{Min: gatherTime, Max: maxPause}); ctx.Err() == nil; {
		asked := s.pace.Changed()
		worked, next, err := s.round(ctx)
		if err != nil && ctx.Err() == nil {
			s.fail(err, report.Other)
		}
		if worked && err == nil {
			idle.Reset()
		} else {
			backoff.SleepOrWake(ctx, time.Until(backoff.Earliest(next, time.Now().Add(idle.Next()))), asked.Done())
		}
		if asked.Err() != nil {
			idle.Reset()
			s.queues.hurry()
		}
	}
}

// round makes one call for each queue that is due. next is the end of the first pause that holds back rows, if any.
func (s *Sender) round(ctx context.Context) (worked bool, next time.Time, _ error) {
	source, active := s.Source()
	if !active {
		s.tracker.Idle()
		return false, next, nil
	}
	waiting, err := s.look(ctx)
	if err != nil {
		return false, next, err
	}
	for _, q := range s.queues {
		if !slices.Contains(waiting, string(q.state)) {
			continue
		}
		if time.Now().Before(q.notBefore) {
			next = backoff.Earliest(next, q.notBefore)
			continue
		}
		c, err := s.claim(ctx, source, q)
		if errors.Is(err, errNotClaimed) || pgsql.IsContention(err) {
			break
		} else if err != nil {
			return worked, next, err
		}
		s.send(ctx, q, c)
		worked = true
	}
	return worked, next, nil
}

// ErrNotInstalled is the error of a mirror that the store lacks.
var ErrNotInstalled = errors.New("it is not installed: pass it to App.Mirror, and call App.Migrate")

// look returns the states in which rows wait, or none while another process has the lease.
func (s *Sender) look(ctx context.Context) (waiting []string, _ error) {
	var epoch string
	var leased, failing bool
	err := scanByIndex(ctx, s.Pool.Background, s.sql(`
SELECT `+eventlog.EpochSQL+`, leased_until > clock_timestamp(), failing_since IS NOT NULL, ARRAY(
  SELECT s FROM unnest('{changed, uncopied, failed, rejected}'::text[]) s, {schema}.next_marks($1, s, '', false, 1)
  UNION ALL SELECT 'mirror' WHERE h.changed_at IS NOT NULL)
  FROM {schema}.mirror_marks h WHERE `+ownRowSQL), []any{s.Name}, &epoch, &leased, &failing, &waiting)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, report.Mark(ErrNotInstalled, report.MissingObject, "mirror "+s.Name)
	} else if err != nil {
		return nil, err
	}
	s.pace.JoinRunning(uuid.MustParse(epoch))
	if len(waiting) == 0 || leased && !failing { // another process may have ended the failure
		s.tracker.Idle()
	}
	if leased {
		return nil, nil
	}
	return waiting, nil
}

// shutdownGrace is the time in which a sender still records the result of its last call.
const shutdownGrace = 500 * time.Millisecond

// send makes the call of a claim, and records its result. It outlasts an outage of the database, because a sender that has
// lost its lease must mark its rows again.
func (s *Sender) send(ctx context.Context, q *queue, c *claim) {
	var failure error
	began := time.Now()
	if len(c.marks) > 0 {
		failure = s.call(ctx, c)
	}
	if failure == nil {
		s.queues.succeeded(q, c, time.Now())
	} else if ctx.Err() == nil {
		q.failed(c, began, time.Now())
		if len(c.marks) == 1 {
			failure = fmt.Errorf("key %s: %w", safetext.Shorten(c.marks[0].key, 200), failure)
		}
		s.fail(failure, report.HandlerError)
	}
	for delay := (backoff.Exponential{Max: maxPause}); ; delay.Sleep(ctx) {
		last := ctx.Err() != nil
		attempt, cancel := ctx, func() {}
		if last {
			attempt, cancel = s.Pool.Latency.WithTimeout(context.WithoutCancel(ctx), shutdownGrace)
		}
		err := s.finish(attempt, c, failure == nil)
		cancel()
		if err != nil && last && time.Since(began) > s.Lease {
			s.Logger.Warn("projection: a mirror's call has outlasted the shutdown, and may have overwritten a later one",
				"mirror", s.Name, "remedy", "call Resend, and let the function return when its context ends")
		}
		if err == nil || last {
			break
		} else if ctx.Err() == nil && !pgsql.IsContention(err) {
			s.fail(err, report.Other)
		}
	}
	if failure == nil {
		s.tracker.Succeed()
	}
}

// call runs the user's function, and renews the lease until its context ends. It then waits for the function, so that this
// process never makes two calls at once.
func (s *Sender) call(run context.Context, c *claim) error {
	ctx, cancel := context.WithTimeout(run, s.Timeout)
	defer cancel()
	expiry := time.AfterFunc(s.leaseTime(), cancel)
	defer expiry.Stop()
	done := make(chan error, 1)
	go c.run(ctx, done)
	for overdue := false; ; {
		select {
		case err := <-done:
			return err
		case <-time.After(s.Lease / 3):
		}
		if overdue && run.Err() == nil {
			s.fail(service.ErrAbandoned, report.HungHandler)
		}
		if overdue = ctx.Err() != nil; overdue {
			continue
		}
		ends := time.Now().Add(s.leaseTime())
		if held, err := s.renew(ctx, c); held {
			expiry.Reset(time.Until(ends))
		} else if err == nil {
			cancel()
		}
	}
}

func (c *claim) run(ctx context.Context, done chan<- error) {
	err := service.ErrGoexit
	defer func() {
		if value := recover(); value != nil {
			err = &service.PanicError{Kind: safetext.DescribePanic(value), Stack: safetext.PanicStack()}
		}
		done <- err
	}()
	if err = c.batch.Send(ctx, c.revision); err != nil {
		err = errors.New(err.Error()) // this can panic too, as for a nil pointer
	}
}

// fail records a failure, and logs at most one a minute. The target's error can quote a row, so it goes only to the report
// of the process, which an erasure cleans.
func (s *Sender) fail(err error, fallback report.Cause) {
	s.tracker.Fail(err, fallback)
	if time.Since(s.loggedAt) < time.Minute {
		return
	}
	s.loggedAt = time.Now()
	text := err.Error()
	if panicked, ok := errors.AsType[*service.PanicError](err); ok {
		text = panicked.Error() + "\n" + panicked.Stack
	} else if fallback == report.HandlerError {
		text = "(not logged, because it may quote a row: see `daybook status`)"
	}
	s.Logger.Warn("projection: a mirror has failed to send, and keeps trying", "mirror", s.Name, "error", text)
}

func (s *Sender) describe() report.Worker {
	return s.tracker.Fill(report.Worker{Kind: report.Mirror, Name: s.Name, Version: s.Version, State: "running"})
}

// Health is always ready, because a restart would not repair the target.
func (s *Sender) Health() eventstore.Health {
	h := eventstore.Health{Component: "mirror " + s.Name, Ready: true, State: "running"}
	if w := s.describe(); w.Failing() {
		h.State = "degraded"
		h.Since = w.FailingSince
		h.Reason = fmt.Sprintf("it has failed to send for %v: %s", time.Since(h.Since).Round(time.Second), w.LastError.Error)
	} else if _, active := s.Source(); !active {
		h.State = "standby"
		h.Reason = fmt.Sprintf("version %d of its view is not active, or not complete", s.Version)
	}
	return h
}
