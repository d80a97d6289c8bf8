package projection

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/projection/watch"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// Problems returns an error for each key whose row is not being kept up to date.
func (s *watchSource) Problems(ctx context.Context, keys []watch.Key) (map[watch.Key]error, error) {
	if s.lenient {
		return nil, nil
	}
	ref, parked := s.view.ConsumerRef(), map[string]*ParkedError{}
	problem, err := s.viewProblem(ctx)
	var names []string
	for _, key := range keys {
		names = append(names, key.Names(s.perTenant)...)
	}
	if err == nil && problem == nil {
		err = queryByIndex(ctx, s.pool, func(rows pgx.Rows) error {
			var name string
			var first int64
			e := ParkedError{Projection: ref.Name, Version: s.version, State: SequenceParked}
			_, err := pgx.ForEachRow(rows, []any{&name, &e.Sequence, &e.Partition, &first, &e.Since, &e.Letter}, func() error {
				e.Position = eventstore.PositionAt(first)
				parked[name] = new(e)
				return nil
			})
			return err
		}, pgsql.Expand(watch.ParkedSQL, ref.Store), ref.Name, s.version, names)
	}
	if err == nil && problem == nil && s.perTenant {
		err = s.readBacklogs(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("projection: check %q version %d: %w", ref.Name, s.version, explainAccess(err, ref.Store))
	}
	problems := map[watch.Key]error{}
	for _, key := range keys {
		if tenant, _ := key.Split(); s.perTenant && s.backlogs.stalled(tenant, time.Now()) {
			problems[key] = s.backlogs[tenant].StaleError
		}
		for _, name := range key.Names(s.perTenant) {
			if tenant, _ := key.Split(); problem != nil {
				problems[key] = problem
			} else if e := parked[name]; e != nil && (!s.perTenant || tenancy.OfKey(e.Sequence) == tenant) {
				problems[key] = e
			}
		}
	}
	return problems, nil
}

// A view is stale when it has made no progress on waiting events for stallLimit. If the store's timestamps show that,
// watching it for stallConfirm suffices. They cannot be trusted alone: an event of a long transaction is old when it
// appears, and so is every event on a delayed standby.
const stallLimit, stallConfirm = 30 * time.Second, 3 * time.Second

var errNoProgress = fmt.Errorf("it has made no progress for %v: see `daybook status`", stallLimit)

// viewProblem returns a [*StoppedError] or [*StaleError] if no row is being kept up to date. It reads the log only if
// the view has not committed for stallLimit.
func (s *watchSource) viewProblem(ctx context.Context) (problem, err error) {
	ref := s.view.ConsumerRef()
	stopped := &StoppedError{Projection: ref.Name, Version: s.version}
	var quiet bool
	var have, want int64
	err = queryByIndex(ctx, s.pool, scanInto(&stopped.State, &stopped.Reason, &stopped.Since, &quiet, &have, &want, &s.perTenant),
		pgsql.Expand(watch.ProgressSQL, ref.Store), ref.Name, s.version, stallLimit.Seconds())
	if err != nil {
		return nil, err
	}
	if stopped.State != "" {
		s.stall = nil
		return stopped, nil
	}
	var age time.Duration
	var idle bool
	if quiet {
		c, err := s.readLag(ctx)
		if err != nil {
			return nil, err
		}
		if slowest := c.Slowest(); len(c.Segments) > 0 {
			have = slowest.Checkpoint
			want = slowest.Newest
			age = c.Age(slowest.Oldest)
		}
		idle = len(c.Workers()) == 0
	}
	switch stalled := time.Since(s.stalledSince); {
	case want <= have:
		s.stall = nil
	case s.stall == nil || s.stall.Version != s.version || s.stall.Have.Ordinal() != have:
		s.stalledSince, s.stall = time.Now(), &StaleError{
			Projection: ref.Name, Version: s.version, Want: eventstore.PositionAt(want), Have: eventstore.PositionAt(have),
			Behind: want - have, Idle: idle, Err: errNoProgress,
		}
	case stalled >= stallLimit, stalled >= stallConfirm && age >= stallLimit:
		return s.stall, nil
	}
	return nil, nil
}

// readLag reads as much of the view's lag as the role may. It tries a denied way again after a minute.
func (s *watchSource) readLag(ctx context.Context) (progress.Consumer, error) {
	ref := s.view.ConsumerRef()
	for _, way := range []struct {
		lag         progress.Lag
		deniedUntil *time.Time
	}{{progress.Exact, &s.lagDenied}, {progress.Positions, &s.positionsDenied}} {
		if time.Now().Before(*way.deniedUntil) {
			continue
		}
		found, err := progress.Read(ctx, s.pool, progress.Query{Schema: ref.Store, Names: []string{ref.Name}, Version: s.version, Lag: way.lag})
		switch {
		case pgsql.Is(err, pgsql.InsufficientPrivilege):
			*way.deniedUntil = time.Now().Add(time.Minute)
		case err != nil || len(found) == 0:
			return progress.Consumer{}, err
		default:
			return found[0], nil
		}
	}
	return progress.Consumer{}, nil
}
