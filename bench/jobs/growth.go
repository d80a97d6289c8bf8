// Package jobs measures whether a job on a few events costs more in a larger store.
package jobs

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/testkit/pgserver"
)

const (
	// maxRounds is enough for counts, which vary far less than times.
	maxRounds = 3
	// Each round has its own small tenant. The first one warms up the connections, which read the catalog.
	smallTenants = 1 + maxRounds
	maxGrowth    = 1.5
)

// Result is a figure with its upper bound.
type Result struct {
	Name, Against string
	Bound         float64
	Rounds        []float64
}

// Growth divides the blocks of each job in a store of ten times size events by those in a store of size events.
func Growth(ctx context.Context, size, rounds int) (results []Result, _ error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	for _, p := range []plan{{tenants: true, jobs: tenantJobs}, {jobs: plainJobs}} {
		p.rounds = min(rounds, maxRounds)
		small, err := p.measure(ctx, size)
		if err != nil {
			return results, err
		}
		large, err := p.measure(ctx, 10*size)
		if err != nil {
			return results, err
		}
		for _, j := range p.jobs {
			r := Result{Name: "blocks of " + j.name, Against: "a tenth of the events", Bound: maxGrowth}
			for round := range p.rounds {
				printGrowth(j.name, small.blocks[j.name][round], large.blocks[j.name][round])
				r.Rounds = append(r.Rounds, large.blocks[j.name][round].sum()/small.blocks[j.name][round].sum())
			}
			results = append(results, r)
		}
		if p.tenants {
			results = append(results, Result{Name: "events that an erasure adds to another tenant's load",
				Rounds: []float64{float64(max(small.extraReplays, large.extraReplays))}})
		}
	}
	return results, nil
}

// plan describes the jobs on one kind of store.
type plan struct {
	tenants bool
	jobs    []job
	rounds  int
}

// costs is what a plan has measured in one store.
type costs struct {
	blocks       map[string][]blocks // by job and round
	extraReplays int64
}

// measure runs the jobs in a new store. The store has its own server, because the counts need a preloaded library.
func (p plan) measure(ctx context.Context, size int) (c costs, err error) {
	server, err := pgserver.Start(ctx, pgserver.Options{Settings: map[string]string{
		"shared_preload_libraries": "pg_stat_statements", "shared_buffers": "512MB", "max_wal_size": "4GB",
	}})
	if err != nil {
		return c, err
	}
	defer server.Close()
	pool, err := pgxpool.New(ctx, server.URL())
	if err != nil {
		return c, err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "CREATE EXTENSION pg_stat_statements"); err != nil {
		return c, err
	}
	dir, err := os.MkdirTemp("", "daybook-bench-keys")
	if err != nil {
		return c, err
	}
	defer os.RemoveAll(dir)
	keyset := filepath.Join(dir, "keyset.json")
	if err := privacy.AddLocalKey(keyset); err != nil {
		return c, err
	}
	s := newStore(pool, p.tenants, keyset)
	defer s.app.Close()
	if err := s.app.Migrate(ctx); err != nil {
		return c, err
	}
	// The App starts before the import, so that its start-up checks and audits do not run beside the jobs.
	err = s.app.Run(ctx, func(ctx context.Context) (err error) {
		c, err = p.run(ctx, s, size)
		return err
	})
	return c, cmp.Or(err, ctx.Err())
}

func (p plan) run(ctx context.Context, s *store, size int) (costs, error) {
	c := costs{blocks: map[string][]blocks{}}
	start := time.Now()
	if err := s.seed(ctx, size); err != nil {
		return c, fmt.Errorf("seed %d events: %w", size, err)
	}
	seeding := time.Since(start)
	idle, err := idleBlocks(ctx, s.pool)
	if err != nil {
		return c, err
	}
	fmt.Printf("  %d events, tenants %t: seeded in %s, %.0f blocks/s while idle\n", size, p.tenants, seeding.Round(time.Second), idle.sum()/idleTime.Seconds())
	if p.tenants { // first, while every snapshot is as it was taken
		if c.extraReplays, err = s.extraReplays(ctx); err != nil {
			return c, err
		}
	}
	for tenant := range 1 + p.rounds {
		for _, j := range p.jobs {
			err := j.run(s.as(ctx, tenant), s, tenant, func(work func() error) error {
				start := time.Now()
				counts, err := countBlocks(ctx, s.pool, j.linger, work)
				elapsed := time.Since(start)
				if tenant > 0 {
					c.blocks[j.name] = append(c.blocks[j.name], counts.withoutPolling(idle, elapsed))
				}
				if tenant == p.rounds {
					fmt.Printf("    %s: %.2f s, %.0f blocks with polling\n", j.name, (elapsed - j.linger).Seconds(), counts.sum())
				}
				return err
			})
			if err != nil {
				return c, fmt.Errorf("%s at %d events: %w", j.name, size, err)
			}
		}
	}
	return c, nil
}
