package console

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/internal/ops/overview"
)

// shardMark starts the path segment that holds the pages of a shard, so that relative links stay within that shard.
const shardMark = "@"

// ForShards is like [New] for all shards. Its first page shows the problems of all of them, also while some are down,
// and searches them all. The pages of shard s1 are under "@s1/", so mount it on a whole subtree.
func ForShards(shards *daybook.Shards, cfg Config) (*Console, error) {
	if shards == nil || len(shards.Apps()) == 0 {
		return nil, errors.New("console: shards is nil or empty: pass the result of daybook.NewShards")
	}
	c := &Console{shards: map[string]*Console{}, locate: shards.Locate, authorize: cfg.Authorize, site: loadSite()}
	for name, app := range shards.Apps() {
		one, err := New(app, cfg)
		if err != nil {
			return nil, err
		}
		one.nested, c.shards[name], c.logger = true, one, one.logger
	}
	c.lifetime, c.stop = context.WithCancel(context.Background())
	return c, nil
}

// dispatchShards serves the pages that belong to no single shard.
func (c *Console) dispatchShards(ctx context.Context, r *request) (page, error) {
	switch r.name {
	case "":
		return c.shardsPage(ctx, r), c.lifetime.Err()
	case "tenants":
		return c.allTenantsPage(ctx, r)
	case "search":
		return c.searchShardsPage(ctx, r)
	}
	return page{}, notFound("Each shard has its own version of this page. Choose a shard first.")
}

// onShard calls read with a request for one shard, on behalf of the user of r.
func (c *Console) onShard(ctx context.Context, r *request, shard string, read func(context.Context, *request) error) error {
	one := c.shards[shard]
	ctx, cancel := context.WithTimeout(ctx, one.timeout())
	defer cancel()
	_, err := one.run(ctx, &request{console: one, user: r.user, schema: one.app.Schema}, func(ctx context.Context, r *request) (page, error) {
		return page{}, read(ctx, r)
	})
	return err
}

type shardRow struct {
	overviewData
	Status overview.Severity
	Down   bool
}

func (c *Console) shardsPage(ctx context.Context, r *request) page {
	rows, readings := make([]shardRow, len(c.shards)), make([]overview.Reading, len(c.shards))
	var wg sync.WaitGroup
	for i, name := range slices.Sorted(maps.Keys(c.shards)) {
		wg.Go(func() {
			row := &rows[i]
			err := c.onShard(ctx, r, name, func(ctx context.Context, r *request) (err error) {
				row.Reading, err = r.console.monitor.Read(ctx, r.pool, r.schema)
				r.hideOverviewErrors(&row.Reading)
				return err
			})
			if row.Shard, row.Down = name, err != nil; row.Down {
				row.Reading = overview.Unreachable(name, err)
			}
			row.Status, _ = row.Headline()
			readings[i] = row.Reading
		})
	}
	wg.Wait()
	return page{Template: "shards", Title: "All shards", Subtitle: "Each shard is a database with its own tenants.", Data: struct {
		overviewData
		Shards []shardRow
	}{newOverviewData(overview.Merge(readings...)), rows}}
}
