package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

const (
	grownStreamEvents = 20
	spreadStreams     = 64
)

var grownAccount = aggregate.Define("account", func(cents int64, p posted) int64 { return cents + p.Cents }, eventstore.NewCatalog(postedType))

// grownLog is a store with the streams "account-0" and up, each written at one time, and "account-spread0" and up,
// whose events lie evenly over the log.
type grownLog struct {
	*pgstore.Store
	accounts *aggregate.Repository[int64, posted]
	event    eventstore.EventData
	streams  int
}

// partitionGrowthFigures loads the same events from tables of 3, 19 and 101 partitions.
func partitionGrowthFigures(ctx context.Context, e *env) ([]figure, error) {
	var old []side
	for _, partitions := range []int{3, 19, 101} {
		log, name, err := newPartitionedLog(ctx, e, partitions)
		if err != nil {
			return nil, err
		}
		defer log.Close()
		old = append(old, warmedSide(ctx, name, 1, slot/2, func() error { return log.load(ctx, strconv.Itoa(rand.N(log.streams/10))) }))
	}
	rates, err := compare("loads/s of streams in the oldest tenth", old...)
	if err != nil {
		return nil, err
	}
	const against = "the same events in 3 table partitions"
	return []figure{
		newFigure("growth", "load of an old stream, 19 table partitions", "", against, 0.6, true, divide(rates[1], rates[0])),
		newFigure("growth", "load of an old stream, 101 table partitions", "", against, 0.5, true, divide(rates[2], rates[0])),
	}, nil
}

// spreadFigures loads streams whose events lie evenly over 3 and over 200 table partitions. A store remembers the
// partitions of a stream that it has read, so first loads have a figure of their own.
func spreadFigures(ctx context.Context, e *env) ([]figure, error) {
	const firstLoads = 10 // per round
	var repeated, first []side
	for _, partitions := range []int{3, 200} {
		log, name, err := newPartitionedLog(ctx, e, partitions)
		if err != nil {
			return nil, err
		}
		defer log.Close()
		known := spreadStreams - rounds*firstLoads
		repeated = append(repeated, warmedSide(ctx, name, 1, slot/2, func() error { return log.load(ctx, spreadID(rand.N(known))) }))
		next := known
		first = append(first, side{name, func() (float64, error) {
			start := time.Now()
			for range firstLoads {
				if err := log.load(ctx, spreadID(next)); err != nil {
					return 0, err
				}
				next++
			}
			return firstLoads / time.Since(start).Seconds(), nil
		}})
	}
	rates, err := compare("loads/s of streams spread over the whole log", repeated...)
	if err != nil {
		return nil, err
	}
	firstRates, err := compare("first loads/s of such streams", first...)
	if err != nil {
		return nil, err
	}
	const against = "the same events in 3 table partitions"
	return []figure{
		newFigure("growth", "repeated load of a stream spread over 200 table partitions", "", against, 0.25, true, divide(rates[1], rates[0])),
		newFigure("growth", "first load of such a stream in a process", "", against, 0.3, true, divide(firstRates[1], firstRates[0])),
	}, nil
}

func spreadID(n int) string { return "spread" + strconv.Itoa(n) }

// newPartitionedLog stores 100,000 events in a number of table partitions, of which the last two stay empty.
func newPartitionedLog(ctx context.Context, e *env, partitions int) (_ *grownLog, name string, _ error) {
	const events = 100_000
	schema := fmt.Sprint("partitions_", partitions)
	log, err := newGrownLog(ctx, e, schema, events, int64((events+spreadStreams*grownStreamEvents)/(partitions-2)+2))
	if err != nil {
		return nil, "", err
	}
	if err := checkRowCount(ctx, e.pool, schema+".ranges", int64(partitions)); err != nil {
		log.Close()
		return nil, "", err
	}
	return log, fmt.Sprintf("(%d partitions)", partitions), nil
}

// sizeGrowthFigures compares logs of 1 and 10 million events, a tenth of that with -quick. Loads and appends pick
// streams at random.
func sizeGrowthFigures(ctx context.Context, e *env) ([]figure, error) {
	var loads, appends []side
	for _, events := range []int{1_000_000, 10_000_000} {
		if *quick {
			events /= 10
		}
		start, name := time.Now(), fmt.Sprintf("(%d events)", events)
		// With the default size, the appends to the larger log would go to a new, empty table partition.
		log, err := newGrownLog(ctx, e, fmt.Sprint("log_", events), events, 20_000_000)
		if err != nil {
			return nil, err
		}
		defer log.Close()
		fmt.Printf("  stored %d events in %s\n", events, time.Since(start).Round(time.Second))
		loads = append(loads, warmedSide(ctx, name, 32, slot, func() error { return log.load(ctx, strconv.Itoa(rand.N(log.streams))) }))
		appends = append(appends, warmedSide(ctx, name, 32, slot, func() error { return log.append(ctx, strconv.Itoa(rand.N(log.streams)), eventsPerAppend) }))
	}
	if _, err := e.pool.Exec(ctx, "CHECKPOINT"); err != nil {
		return nil, err
	}
	loaded, err := compare("loads/s", loads...)
	if err != nil {
		return nil, err
	}
	appended, err := compare("appends/s", appends...)
	if err != nil {
		return nil, err
	}
	const against = "the same at 1 million events"
	return []figure{
		newFigure("growth", "loads at 10 million events, 32 callers", "", against, 0.58, true, divide(loaded[1], loaded[0])),
		newFigure("growth", "appends at 10 million events, 32 callers", "", against, 0.85, true, divide(appended[1], appended[0])),
	}, nil
}

// warmedSide measures calls per second for d. An unmeasured run precedes the first round.
func warmedSide(ctx context.Context, name string, callers int, d time.Duration, call func() error) side {
	runs := 2
	return side{name, func() (rate float64, err error) {
		for i := 0; i < runs && err == nil; i++ {
			rate, err = callsPerSecond(ctx, callers, d, func(context.Context, int, int) error { return call() })
		}
		runs = 1
		return rate, err
	}}
}

func (l *grownLog) load(ctx context.Context, id string) error {
	account, err := l.accounts.Load(ctx, id)
	if err == nil && account.State != grownStreamEvents {
		err = fmt.Errorf("account %s has %d events, want %d", id, account.State, grownStreamEvents)
	}
	return err
}

func (l *grownLog) append(ctx context.Context, id string, n int) error {
	events := slices.Repeat([]eventstore.EventData{l.event}, n)
	_, err := l.Append(eventstore.WithMetadata(ctx, sample), eventstore.To(grownAccount.Stream(id), eventstore.AnyVersion, events...))
	return err
}

func newGrownLog(ctx context.Context, e *env, schema string, events int, rangeSize int64) (*grownLog, error) {
	event, err := grownAccount.Catalog().Encode(samplePosted())
	if err != nil {
		return nil, err
	}
	if err := postgres.Migrate(ctx, e.pool, postgres.MigrateConfig{Schema: schema, RangeSize: rangeSize}); err != nil {
		return nil, err
	}
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{Schema: schema, MaxConns: 32, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	l := &grownLog{store, aggregate.NewRepository(store, grownAccount), event, events / grownStreamEvents}
	if err := l.fill(ctx, e, schema); err != nil {
		l.Close()
		return nil, err
	}
	return l, nil
}

// fill reserves a run of positions before each event of the spread streams. The server then fills the runs in
// parallel.
func (l *grownLog) fill(ctx context.Context, e *env, schema string) error {
	exec := func(sql string, args ...any) error {
		_, err := e.pool.Exec(ctx, pgsql.Expand(sql, schema), args...)
		return err
	}
	perRun := l.streams / grownStreamEvents
	stride := perRun*grownStreamEvents + spreadStreams
	spread := make([]eventstore.Write, spreadStreams)
	for i := range spread {
		spread[i] = eventstore.To(grownAccount.Stream(spreadID(i)), eventstore.AnyVersion, l.event)
	}
	for run := range grownStreamEvents {
		reserve := `SELECT setval('{schema}.log_position', $1)`
		if err := errors.Join(exec(reserve, (run+1)*stride-spreadStreams), l.EnsureRanges(ctx)); err != nil {
			return err
		}
		if _, err := l.Append(eventstore.WithMetadata(ctx, sample), spread...); err != nil {
			return err
		}
	}
	if err := l.EnsureRanges(ctx); err != nil {
		return err
	}
	var runs errgroup.Group
	runs.SetLimit(min(runtime.GOMAXPROCS(0)+1, 8))
	for run := range grownStreamEvents {
		runs.Go(func() error {
			return exec(growSQL, run*perRun, perRun, run*stride, grownStreamEvents, l.Partitions(), l.event.Type, l.event.ContentType,
				sample.Tenant, sample.CorrelationID, sample.CausationID, sample.Actor, l.event.Data)
		})
	}
	if err := runs.Wait(); err != nil {
		return err
	}
	return exec(`VACUUM ANALYZE {schema}.events, {schema}.streams`)
}

// growSQL writes $2 streams of $4 events, numbered from $1, after position $3. IDs come from the position, which is
// cheaper than random ones.
const growSQL = `
WITH heads AS (
  INSERT INTO {schema}.streams (stream_id, version, partition, floor_position)
  SELECT 'account-' || $1::int + n, $4::int, {schema}.partition_of('account-' || $1::int + n, $5), $3::bigint + n * $4::int
    FROM generate_series(0, $2::int - 1) n
  RETURNING stream_id, partition, floor_position)
INSERT INTO {schema}.events (position, version, recorded_at, id, partition, stream_id, type, content_type, tenant, correlation_id, causation_id, actor, data)
SELECT floor_position + v, v, now(), encode(int8send(0) || int8send(floor_position + v), 'hex')::uuid, partition, stream_id, $6, $7, $8, $9, $10, $11, $12
  FROM (SELECT heads.*, generate_series(1, $4::int) AS v FROM heads) h`
