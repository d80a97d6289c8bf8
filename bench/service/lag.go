package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
)

// unreadView is a view of the postings that no reader uses.
const unreadView = "postings_by_category"

// mark is a position in the log, and when it was reached.
type mark struct {
	Position int64
	At       time.Time
}

// viewProgress notes the commits of unreadView. Unlike a read, it costs no statement and cannot hurry the view.
type viewProgress struct {
	eventstore.NopObserver
	commits recorder[mark]
}

func (p *viewProgress) ObserveBatch(b eventstore.BatchObservation) {
	if b.Consumer == unreadView && b.Err == nil {
		p.commits.add(mark{b.Through.Ordinal(), time.Now()})
	}
}

// playUnread returns the lag of unreadView for each posting. The view must run in this process.
func (s *pacedSite) playUnread(ctx context.Context, t Traffic, arrivals []arrival) ([]time.Duration, error) {
	const grace = 1500 * time.Millisecond // in which the view must apply the last postings unasked
	s.progress.commits.start()
	start := time.Now()
	if _, err := t.play(ctx, arrivals, s.sendAndRead); err != nil {
		return nil, err
	}
	backoff.Sleep(ctx, grace)
	commits := s.progress.commits.stop()
	rows, _ := s.pool.Query(ctx, "SELECT position, recorded_at FROM daybook.events WHERE type = 'account.posted' AND recorded_at >= $1", start)
	postings, err := pgx.CollectRows(rows, pgx.RowToStructByPos[mark])
	if err != nil {
		return nil, err
	}
	var lags []time.Duration
	for _, posting := range postings {
		i := slices.IndexFunc(commits, func(c mark) bool { return c.Position >= posting.Position })
		if i < 0 {
			return nil, fmt.Errorf("%s lacks position %d, %s after the last command", unreadView, posting.Position, grace)
		}
		lags = append(lags, commits[i].At.Sub(posting.At))
	}
	return lags, nil
}

// playWatched returns the time from the call of each posting until its watcher has the row.
func (s *pacedSite) playWatched(ctx context.Context, t Traffic, arrivals []arrival) ([]time.Duration, error) {
	var delays recorder[time.Duration]
	delays.start()
	var ready sync.WaitGroup
	running, ctx := errgroup.WithContext(ctx)
	called := map[string]chan time.Time{}
	for _, a := range arrivals {
		at := make(chan time.Time, 1)
		called[a.key] = at
		if _, ok := a.command.(post); !ok {
			continue
		}
		ready.Add(1)
		running.Go(func() error {
			err := s.awaitRow(ctx, a.request, sync.OnceFunc(ready.Done))
			if err == nil {
				delays.add(time.Since(<-at))
			}
			return err
		})
	}
	ready.Wait()
	running.Go(func() error {
		_, err := t.play(ctx, arrivals, func(ctx context.Context, a arrival) error {
			called[a.key] <- time.Now()
			_, err := s.send(ctx, a.request)
			return err
		})
		return err
	})
	err := running.Wait()
	return delays.stop(), err
}

// awaitRow watches the row of a posting until it exists. It calls watching at least once, with the first result.
func (s *pacedSite) awaitRow(ctx context.Context, r request, watching func()) error {
	defer watching()
	for _, err := range s.views["postings_by_reference"].Watch(s.as(ctx, r.owner), s.pool, r.key) {
		if !errors.Is(err, projection.ErrNotFound) {
			return err
		}
		watching()
	}
	return fmt.Errorf("the watch of %s ended without its row", r.key)
}
