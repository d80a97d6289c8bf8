package tenants

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/progress"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

var behindScale = flag.Float64("behind-scale", 1, "size factor for the other tenant's load in tenants/behind")

const (
	slowHandler    = time.Millisecond
	neighbourCalls = 60 // in a round
	// roundLimit ends a round of slow calls, and its warm-up, so that the backlog lasts for all rounds.
	roundLimit = 5 * time.Second
)

type (
	// filed is read by a view and by a saga, and starts no instance.
	filed struct{ Slow, Poison bool }
	// ordered starts an instance.
	ordered struct{ Poison bool }
	order   struct{ ID string }
)

var (
	behindEvents = eventstore.NewCatalog(eventstore.TypeOf[filed]("file.filed"), eventstore.TypeOf[ordered]("file.ordered"))
	files        = projection.View[string, int64]{Name: "files", Version: 1, Events: behindEvents, Folds: []projection.Fold[string, int64]{
		projection.On(projection.ByStream, func(n int64, e projection.Event[filed]) int64 {
			e.Payload.handle()
			return n + 1
		}),
	}}
)

func (f filed) handle() {
	if f.Poison {
		panic("poison")
	}
	if f.Slow {
		time.Sleep(slowHandler) // the load that is measured
	}
}

// load is what the tenant "loud" has appended.
type load struct {
	name            string
	events, streams int
	perAppend       int // events
	payloads        []any
}

// Behind compares a neighbour's token reads and sagas with and without another tenant's backlog.
func Behind(ctx context.Context, c *contest) (results []Result, _ error) {
	alone, err := newNeighbourhood(ctx, c, "bench_tenants_alone", load{})
	if err != nil {
		return nil, err
	}
	for n, l := range []load{
		{name: "200,000 slow events", events: 200_000, streams: 2000, perAppend: 1000, payloads: []any{filed{Slow: true}}},
		{name: "200,000 slow events in appends of 10", events: 200_000, streams: 20_000, perAppend: 10, payloads: []any{filed{Slow: true}}},
		{name: "10,000 poison keys", events: 10_000, streams: 10_000, perAppend: 1000, payloads: []any{filed{Poison: true}, ordered{Poison: true}}},
	} {
		beside, err := newNeighbourhood(ctx, c, fmt.Sprint("bench_tenants_behind_", n), l)
		if err != nil {
			return results, err
		}
		for _, call := range []neighbourCall{{"token read", (*neighbourhood).read}, {"saga", (*neighbourhood).order}} {
			name := "median " + call.name + " beside " + l.name
			ratios, err := c.compare(name+" (ms)", Side{"beside", func() (float64, error) { return beside.median(ctx, call) }},
				Side{"alone", func() (float64, error) { return alone.median(ctx, call) }})
			if err != nil {
				return results, err
			}
			results = append(results, Result{Name: name, Against: "the neighbour alone", Bound: 3, AtMost: true, Rounds: ratios})
		}
	}
	return results, nil
}

// neighbourhood is a database with the tenants "loud" and "quiet". Its App runs only during a round, so that the load does
// not disturb the other side.
type neighbourhood struct {
	pool    *pgxpool.Pool
	load    load
	loaded  bool
	streams int // used so far

	app     *daybook.App
	shipped chan struct{} // receives when a saga of the quiet tenant has reached its last step
}

type neighbourCall struct {
	name string
	run  func(*neighbourhood, context.Context) error
}

func newNeighbourhood(ctx context.Context, c *contest, database string, l load) (_ *neighbourhood, err error) {
	if _, err := c.pool.Exec(ctx, "CREATE DATABASE "+database); err != nil {
		return nil, err
	}
	c.closers = append(c.closers, func() error {
		_, err := c.pool.Exec(ctx, "DROP DATABASE "+database+" WITH (FORCE)")
		return err
	})
	cfg := c.pool.Config()
	cfg.ConnConfig.Database = database
	h := &neighbourhood{load: l, shipped: make(chan struct{}, 1)}
	if h.pool, err = pgxpool.NewWithConfig(ctx, cfg); err != nil {
		return nil, err
	}
	c.atEnd(h.pool.Close)
	h.newApp()
	defer h.app.Close()
	return h, errors.Join(h.app.Migrate(ctx), h.app.Tenants().Add(ctx, "loud"), h.app.Tenants().Add(ctx, "quiet"))
}

// newApp registers the view, and a saga with a local step and two calls. Its first step only makes it read the
// events of the type filed.
func (h *neighbourhood) newApp() {
	h.app = daybook.New(h.pool, config)
	register(h.app)
	h.app.Project(files)
	byFile := saga.KeyOf(func(e saga.Event[filed]) string {
		if !e.Payload.Poison {
			e.Payload.handle()
		}
		return e.Stream.ID
	})
	call := func(last bool) saga.Command[order] {
		return saga.Call(func(context.Context, order, saga.Invocation) (struct{}, error) {
			if last {
				backoff.Wake(h.shipped)
			}
			return struct{}{}, nil
		}, nil)
	}
	h.app.Sagas(saga.Define(saga.Process[order]{
		Name: "order", Version: 1, Events: behindEvents,
		Start: saga.StartOn(func(e saga.Event[ordered]) order {
			filed{Poison: e.Payload.Poison}.handle()
			return order{e.Stream.ID}
		}),
		Steps: []saga.Step[order]{
			{
				Name: "amend", If: func(order) bool { return false }, Do: saga.Wait[order](), Earlier: saga.CountEarlier, Deadline: time.Hour, NothingToUndo: "it only waits",
				Succeeded: []saga.Answer[order]{saga.OnKey(byFile, func(o order, _ saga.Event[filed]) order { return o })},
			},
			{Name: "note", Do: saga.Send(func(o order) (string, addNote) { return o.ID, note }), NothingToUndo: "a note is harmless"},
			{Name: "charge", Do: call(false), Pivot: true},
			{Name: "ship", Do: call(true)},
		},
	}))
}

// write returns a write of payloads to a new stream.
func (h *neighbourhood) write(tenant string, payloads ...any) (eventstore.Write, error) {
	events := make([]eventstore.EventData, len(payloads))
	for i, p := range payloads {
		var err error
		if events[i], err = behindEvents.Encode(p); err != nil {
			return eventstore.Write{}, err
		}
	}
	h.streams++
	return eventstore.To(eventstore.NewStreamID("file", fmt.Sprint(tenant, h.streams)).InTenant(tenant), eventstore.AnyVersion, events...), nil
}

func (h *neighbourhood) appendLoad(ctx context.Context) error {
	var writes []eventstore.Write
	for left := int(float64(h.load.streams) * *behindScale); left > 0; left-- {
		perStream := h.load.events / h.load.streams
		w, err := h.write("loud", slices.Repeat(h.load.payloads, perStream)...)
		if err != nil {
			return err
		}
		if writes = append(writes, w); len(writes)*perStream >= h.load.perAppend || left == 1 {
			if _, err := h.app.Store().Append(daybook.WithTenant(ctx, "loud"), writes...); err != nil {
				return err
			}
			writes = nil
		}
	}
	return nil
}

// read appends an event of the quiet tenant, and reads it from the view.
func (h *neighbourhood) read(ctx context.Context) error {
	w, err := h.write("quiet", filed{})
	if err != nil {
		return err
	}
	result, err := h.app.Store().Append(ctx, w)
	if err != nil {
		return err
	}
	_, err = files.Get(ctx, h.pool, fmt.Sprint("quiet", h.streams), projection.AtLeast(result.Token), projection.Within(time.Minute))
	return err
}

// order starts a saga of the quiet tenant, and waits for its last step.
func (h *neighbourhood) order(ctx context.Context) error {
	w, err := h.write("quiet", ordered{})
	if err != nil {
		return err
	}
	if _, err := h.app.Store().Append(ctx, w); err != nil {
		return err
	}
	select {
	case <-h.shipped:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// median runs a round, and returns the median milliseconds of its calls. The pauses between them are random, so that a
// call can meet the worker at any point of its other work.
func (h *neighbourhood) median(ctx context.Context, call neighbourCall) (_ float64, err error) {
	h.newApp()
	defer h.app.Close()
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- h.app.Run(running) }()
	defer func() {
		stop()
		err = errors.Join(err, <-ended)
	}()
	quiet := daybook.WithTenant(ctx, "quiet")
	for n, start := 0, time.Now(); n < 10 && time.Since(start) < roundLimit; n++ { // warm connections and plans
		if err := call.run(h, quiet); err != nil {
			return 0, err
		}
	}
	if !h.loaded {
		h.loaded = true
		if err := h.appendLoad(ctx); err != nil {
			return 0, err
		}
	}
	var times []float64
	for start := time.Now(); len(times) < neighbourCalls && time.Since(start) < roundLimit; {
		began := time.Now()
		if err := call.run(h, quiet); err != nil {
			return 0, err
		}
		times = append(times, time.Since(began).Seconds()*1000)
		backoff.Sleep(ctx, rand.N(20*time.Millisecond))
	}
	slices.Sort(times)
	backlogs, err := progress.TenantBacklogs(ctx, h.pool, "daybook", "")
	for _, b := range backlogs {
		fmt.Printf("  %s has %d events of %s left, and %d of its keys blocked\n", b.Consumer.Name, b.Events, b.Tenant, b.BlockedKeys)
	}
	if h.load.events > 0 {
		fmt.Printf("  slowest of %d calls: %.0f ms\n", len(times), times[len(times)-1])
	}
	return times[len(times)/2], err
}
