package runtime

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/worker/feed"
)

const (
	// inTurn is the number of runs that a poll reads without a sign that they have ended. Such reads find the runs that a
	// dead letter or a stalled process holds up, and the ends whose commit took longer than commitTime.
	inTurn     = 20
	commitTime = 500 * time.Millisecond
)

// endFeeds is process-wide, like the feeds of views. Its pace is quicker, because a request waits for each result.
var endFeeds = feed.Hub[store.RunAt, Watched]{Pace: feed.Pace{MinPause: 20 * time.Millisecond, ReadFactor: 1}}

// Watched is what the watchers of a run get. Its Run is 0 if the key has none.
type Watched struct {
	store.Latest
	// Token covers all events that were committed before the run was read. It is set if the run is settled or slow.
	Token  eventstore.Token
	digest string
}

// Content implements [feed.Row].
func (w Watched) Content() string { return w.digest }

// Settled reports whether the run is marked as stuck, has a dead letter that needs an operator, or has ended and has the
// results of all its commands.
func (w Watched) Settled() bool {
	return w.Header.State.Over() && !w.Open || w.Header.Stuck.Reason != "" || w.Parked
}

// WatchEnd follows a run until the caller calls leave. results gets its present state, and soon gets its end. Other changes
// may come late, or not at all. The saga need not be running.
func (sg *Saga) WatchEnd(pool *pgxpool.Pool, run store.RunAt) (results <-chan feed.Result[Watched], leave func(), _ error) {
	return endFeeds.Join(sg, &endSource{store: sg.Store, pool: pool, polledAt: time.Now()}, run, feed.Snapshot{})
}

// endSource implements [feed.Source] for a saga. The cost of a poll depends on how many instances end, and hardly on how
// many are watched.
type endSource struct {
	store    store.Store
	pool     *pgxpool.Pool
	polledAt time.Time     // when the last poll began
	queue    []store.RunAt // the runs that have yet to get their turn
	open     []string      // the keys of the runs that have ended, but await the result of a command
}

func (s *endSource) Changes(ctx context.Context, runs []store.RunAt, known []string) (_ map[store.RunAt]Watched, _ feed.Snapshot, err error) {
	onlyNew := !slices.ContainsFunc(known, func(digest string) bool { return digest != "" })
	if !onlyNew {
		if runs, err = s.choose(ctx, runs, known); err != nil {
			return nil, feed.Snapshot{}, err
		}
	}
	read, err := s.read(ctx, runs)
	return read, feed.Snapshot{}, err
}

// choose returns the runs that a poll reads: those with new watchers, those that may have ended, and some others in turn.
func (s *endSource) choose(ctx context.Context, runs []store.RunAt, known []string) (chosen []store.RunAt, _ error) {
	open, since := s.open, time.Since(s.polledAt)
	s.open, s.polledAt = nil, time.Now()
	if len(runs) <= inTurn {
		return runs, nil
	}
	recent, err := s.store.RecentEnds(ctx, s.pool, since+commitTime)
	if err != nil {
		return nil, err
	}
	due := map[string]bool{}
	for _, key := range slices.Concat(recent, open) {
		due[key] = true
	}
	if len(s.queue) == 0 {
		s.queue = runs
	}
	turns := min(inTurn, len(s.queue))
	for _, run := range s.queue[:turns] {
		due[run.Key] = true
	}
	s.queue = s.queue[turns:]
	for n, run := range runs {
		if known[n] == "" || due[run.Key] {
			chosen = append(chosen, run)
		}
	}
	return chosen, nil
}

func (s *endSource) read(ctx context.Context, runs []store.RunAt) (map[store.RunAt]Watched, error) {
	if len(runs) == 0 {
		return nil, nil
	}
	found, err := s.store.ReadLatest(ctx, s.pool, runs...)
	if err != nil {
		return nil, err
	}
	head := sync.OnceValues(func() (eventstore.Token, error) { return s.store.HeadToken(ctx, s.pool) })
	read := make(map[store.RunAt]Watched, len(runs))
	for _, run := range runs {
		w := Watched{Latest: found[run]}
		w.digest = fmt.Sprint(w.Run, w.Revision, w.Parked, w.Open, w.Slow)
		if w.Open {
			s.open = append(s.open, run.Key)
		}
		if w.Settled() || w.Slow {
			if w.Token, err = head(); err != nil {
				return nil, err
			}
		}
		read[run] = w
	}
	return read, nil
}

// Problems reports none, because a run that is held up shows in its [Watched].
func (s *endSource) Problems(context.Context, []store.RunAt) (map[store.RunAt]error, error) {
	return nil, nil
}
