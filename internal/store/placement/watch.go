package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
)

// compareEvery is the longest time between two comparisons of the tenants that have moved.
const compareEvery = time.Minute

// Watcher releases the tenants that one shard holds after a restore, and looks for older copies. A restore from a disk
// snapshot leaves no trace in the store, so it also compares whenever the shard's server or database is a new one.
// The Watcher of the directory's shard then also lists the tenants again that the directory has lost.
//
// A Watcher is not safe for concurrent use.
type Watcher struct {
	Cluster *Cluster
	Shard   string

	server     string // as it was at the last comparison
	comparedAt time.Time
	unlisted   []string // the shards whose tenants may be missing from the directory
}

var watchSQL = `
SELECT concat(pg_postmaster_start_time(), ' ', (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())),
       s.watched, ARRAY(` + tenantsql.HeldSQL + `) FROM {schema}.shard s`

// Check usually takes one query. It returns an error while held tenants wait for another shard, but none for an outage of
// its own shard.
func (w *Watcher) Check(ctx context.Context) error {
	c := w.Cluster
	var server string
	var watched bool
	var held []string
	err := c.scanRow(ctx, w.Shard, watchSQL, nil, &server, &watched, &held)
	if err == nil && !watched {
		err = c.markWatched(ctx, w.Shard)
	}
	if pgsql.IsOutage(err) {
		return nil
	} else if err != nil {
		return err
	}
	silent, err := c.Compare(ctx, held...)
	if silent != nil {
		err = errors.Join(err, fmt.Errorf("shard %q has lost commits, and holds %d of its tenants until the other shards answer (see `daybook status`): %w", w.Shard, len(held), silent))
	}
	if server == w.server && time.Since(w.comparedAt) < compareEvery {
		return err
	}
	shards := []string{w.Shard}
	if server != w.server {
		shards = c.Names()
		if directory, _ := c.Directory(); directory == w.Shard {
			w.unlisted = c.Names()
		}
	}
	if _, failed := c.Compare(ctx, c.moved(ctx, shards)...); failed != nil {
		return errors.Join(err, failed)
	}
	// A shard that fails is tried again with the next comparison. Its own App reports the cause.
	w.unlisted = slices.DeleteFunc(w.unlisted, func(shard string) bool { return c.relist(ctx, shard) == nil })
	w.server = server
	w.comparedAt = time.Now()
	return err
}

// markWatched lets a shard hold its tenants after a restore.
func (c *Cluster) markWatched(ctx context.Context, shard string) error {
	_, err := pgsql.Maintenance(c.Pools[shard]).Exec(ctx, c.sql(`UPDATE {schema}.shard SET watched = true WHERE NOT watched`))
	return Blame(shard, pgsql.MarkOwn(err))
}

// moved returns the tenants that have moved to those of the shards which answer, and the moved ones that c has seen.
func (c *Cluster) moved(ctx context.Context, shards []string) []string {
	var mu sync.Mutex
	var wg sync.WaitGroup
	tenants := c.known.tenants()
	for _, shard := range shards {
		wg.Go(func() {
			arrived, _ := c.list(ctx, shard, tenantsql.ArrivedSQL) // the shard's own Watcher compares them when it returns
			mu.Lock()
			defer mu.Unlock()
			tenants = append(tenants, arrived...)
		})
	}
	wg.Wait()
	slices.Sort(tenants)
	return slices.Compact(tenants)
}
