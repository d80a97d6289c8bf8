// Package catchup runs projections until they have applied a write, and then stops them. It serves the tests and
// benchmarks that inspect a read model while no worker runs.
package catchup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// Named is projection.Named. This package does not import projection, because the tests of that package use it.
type Named interface{ ConsumerRef() consumer.Ref }

// Waiter is a *projection.Waiter.
type Waiter[N Named] interface {
	WaitFor(context.Context, eventstore.Token, ...N) error
}

// End returns the position of the last event of token.
func End(token eventstore.Token) eventstore.Position {
	return slices.MaxFunc(token.Marks(), func(a, b eventstore.Mark) int { return a.Position.Compare(b.Position) }).Position
}

// prefix is a log that ends early. Views that are rebuilt together still share one scan of it.
type prefix struct {
	consumer.Source
	consumer.AppendSource
	consumer.KeyReader
	log *pgstore.Log
	end int64
}

// Prefix returns the part of log that ends with token.
func Prefix(log *pgstore.Log, token eventstore.Token) consumer.Source {
	bounded := consumer.UpTo(log, End(token))
	return prefix{bounded, bounded.(consumer.AppendSource), log, log, End(token).Ordinal()}
}

func (p prefix) ReadBlock(ctx context.Context, after, upTo int64, types []string, needs eventlog.Needs, limit int) (*eventlog.Block, error) {
	return p.log.ReadBlock(ctx, after, min(upTo, p.end), types, needs, limit)
}

// To calls run until all segments of the projections have reached token and their automatic switches have happened. A
// version counts as complete at token. To returns the error of run, or else that of the waiter.
func To[N Named](ctx context.Context, pool *pgxpool.Pool, run func(context.Context) error, waiter Waiter[N], token eventstore.Token, projections []N) error {
	end := End(token).Ordinal()
	for _, p := range projections {
		if err := lowerTargets(ctx, pool, p.ConsumerRef(), end); err != nil {
			return err
		}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ran := make(chan error, 1)
	go func() {
		ran <- run(ctx)
		stop() // ends the wait if the runner has failed to start
	}()
	err := waiter.WaitFor(ctx, token, projections...)
	for _, p := range projections {
		if err == nil {
			err = awaitBuilds(ctx, pool, p.ConsumerRef(), end)
		}
	}
	stop()
	return cmp.Or(<-ran, err)
}

func isBuildOf(b versions.Build, ref consumer.Ref) bool {
	return b.Name == ref.Name && b.Number() == ref.Version && !b.IsInline()
}

// lowerTargets makes the builds of a version complete at end, although the log may go on.
func lowerTargets(ctx context.Context, pool *pgxpool.Pool, ref consumer.Ref, end int64) error {
	builds, err := versions.List(ctx, pool, ref.Store)
	for _, b := range builds {
		if err == nil && isBuildOf(b, ref) && b.Target > end {
			err = versions.SetTarget(ctx, pool, b.Ref, end)
		}
	}
	return err
}

// awaitBuilds waits for what a waiter leaves out: the segments that the token does not touch, and a switch.
func awaitBuilds(ctx context.Context, pool *pgxpool.Pool, ref consumer.Ref, end int64) error {
	asker := demand.Asker{DB: pool, Schema: ref.Store}
	busy := func(b versions.Build) bool {
		return isBuildOf(b, ref) && b.State == "running" && (b.Checkpoint < end || b.Role == versions.Building && b.Automatic())
	}
	for delay := (backoff.Exponential{Min: time.Millisecond, Max: 10 * time.Millisecond}); ; delay.Sleep(ctx) {
		builds, err := versions.List(ctx, pool, ref.Store)
		for _, b := range builds {
			if isBuildOf(b, ref) && b.State == "stopped" && b.Checkpoint < end { // the active version may have served the waiter
				return fmt.Errorf("%s version %d has stopped: %s", ref.Name, ref.Version, b.Reason)
			}
		}
		if err != nil || !slices.ContainsFunc(builds, busy) {
			return err
		}
		asker.Reach(ctx, end, ref.Name)
	}
}
