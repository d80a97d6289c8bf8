// Package live runs the watchers of a benchmark, and verifies what they receive.
package live

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/projection"
)

// watcher records the counts that a watch of one key yields.
type watcher struct {
	key           string
	last, updates atomic.Int64
}

// Watched calls measure while each of keys has perKey watchers. The view's rows are counts that only grow, and measure
// must leave the view current. Every watcher has its row before the call, and must reach the final row after it.
func Watched(ctx context.Context, pool *pgxpool.Pool, view projection.View[string, int64], keys []string, perKey int,
	measure func() (float64, error)) (_ float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	running, ctx := errgroup.WithContext(ctx)
	defer func() {
		cancel()
		err = errors.Join(err, running.Wait())
	}()
	watchers := make([]watcher, len(keys)*perKey)
	for i := range watchers {
		w := &watchers[i]
		w.key = keys[i%len(keys)]
		running.Go(func() error { return w.run(ctx, pool, view) })
	}
	if err := awaitCurrent(ctx, pool, view, watchers); err != nil {
		return 0, err
	}
	result, err := measure()
	if err != nil {
		return 0, err
	}
	var updates int64
	for i := range watchers {
		updates += watchers[i].updates.Load() - 1
	}
	fmt.Printf("    %.1f updates per watcher\n", float64(updates)/float64(len(watchers)))
	return result, awaitCurrent(ctx, pool, view, watchers)
}

func (w *watcher) run(ctx context.Context, pool *pgxpool.Pool, view projection.View[string, int64]) error {
	for count, err := range view.Watch(ctx, pool, w.key) {
		if ctx.Err() != nil {
			break
		}
		if err != nil {
			return err
		}
		if last := w.last.Swap(count); count <= last {
			return fmt.Errorf("a watcher of %s received %d after %d", w.key, count, last)
		}
		w.updates.Add(1)
	}
	return nil
}

// awaitCurrent returns when every watcher has received the stored count of its key.
func awaitCurrent(ctx context.Context, pool *pgxpool.Pool, view projection.View[string, int64], watchers []watcher) error {
	for i := range watchers {
		w := &watchers[i]
		want, err := view.Get(ctx, pool, w.key)
		if err != nil {
			return err
		}
		for w.last.Load() != want {
			if !backoff.Sleep(ctx, 5*time.Millisecond) {
				return fmt.Errorf("a watcher of %s has %d, want %d: %w", w.key, w.last.Load(), want, ctx.Err())
			}
		}
	}
	return nil
}
