package main

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

var rebuildEvents = flag.Int("rebuild-events", logEvents, "log size of the rebuilds, except rebuild/state and rebuild/types, a multiple of 200")

// rebuilds measures replays of one log.
type rebuilds struct {
	*env
	store   *pgstore.Store
	catalog *eventstore.Catalog
}

// againstRead is the baseline of a replay.
const againstRead = "the decoded read of the same log"

// withRebuildLog gives a measurement a log of n events.
func withRebuildLog(measure func(ctx context.Context, r rebuilds, n int) ([]figure, error)) func(context.Context, *env) ([]figure, error) {
	return func(ctx context.Context, e *env) (_ []figure, err error) {
		n, r := *rebuildEvents, rebuilds{env: e, catalog: eventstore.NewCatalog(postedType)}
		if n < 200 || n%200 != 0 {
			return nil, fmt.Errorf("-rebuild-events %d: use a positive multiple of 200", n)
		}
		if err := fillLog(ctx, e, r.catalog, n); err != nil {
			return nil, err
		}
		if r.store, err = pgstore.New(ctx, e.pool, pgstore.Config{}); err != nil {
			return nil, err
		}
		defer r.store.Close()
		return measure(ctx, r, n)
	}
}

// readRate reads and decodes the whole log.
func (r rebuilds) readRate(ctx context.Context) (float64, error) {
	start := time.Now()
	n, err := readDecoded(ctx, r.store, r.catalog, 0, nil)
	return float64(n) / time.Since(start).Seconds(), err
}

func viewRebuildFigures(ctx context.Context, r rebuilds, n int) (_ []figure, err error) {
	var views, growth []float64
	for version := 1; version <= rounds; version++ {
		read, err := r.readRate(ctx)
		if err != nil {
			return nil, err
		}
		whole, err := r.rate(ctx, r.view("balances", version, n/20), n, n/20)
		if err != nil {
			return nil, err
		}
		tenth, err := r.rate(ctx, r.view("tenth", version, n/200), n/10, n/200)
		if err != nil {
			return nil, err
		}
		fmt.Printf("  read %.0f/s, view %.0f/s, view of a tenth of the log %.0f/s\n", read, whole, tenth)
		views, growth = append(views, whole/read), append(growth, tenth/whole)
	}
	var wide float64
	heap := peakHeap(func() { wide, err = r.rate(ctx, r.view("entries", 1, n), n, n) })
	if err != nil {
		return nil, err
	}
	fmt.Printf("  view with a key per event %.0f/s\n", wide)
	return []figure{
		newFigure("rebuild", fmt.Sprintf("view, %d events, %d keys", n, n/20), "", againstRead, 0.7, true, views),
		newFigure("rebuild", fmt.Sprintf("peak heap of a view with %d keys", n), " MiB", "", 256, false, []float64{heap}),
		newFigure("rebuild", fmt.Sprintf("time per event at %d events", n), "×", "a tenth of the events and keys", 1.25, false, growth),
	}, nil
}

func handlerReplayFigures(ctx context.Context, r rebuilds, n int) ([]figure, error) {
	var ratios []float64
	for round := range rounds {
		read, err := r.readRate(ctx)
		if err != nil {
			return nil, err
		}
		handler, err := r.rate(ctx, r.handler(fmt.Sprint("revenue", round), n/20), n, n/20)
		if err != nil {
			return nil, err
		}
		fmt.Printf("  read %.0f/s, handler %.0f/s\n", read, handler)
		ratios = append(ratios, handler/read)
	}
	return []figure{newFigure("rebuild", "handler that queues one upsert per event", "", againstRead, 0.15, true, ratios)}, nil
}

// accountOf spreads events over keys in turn, so that no batch has two events of one key.
func accountOf[E any](e projection.Event[E], keys int) string {
	return strconv.FormatInt(e.Position.Ordinal()%int64(keys), 10)
}

// ownerBalance is a row of the rebuilt views.
type ownerBalance struct {
	Owner          string
	Cents, Entries int64
}

func (b ownerBalance) add(p posted) ownerBalance {
	return ownerBalance{p.Owner, b.Cents + p.Cents, b.Entries + 1}
}

func (r rebuilds) view(name string, version, keys int) projection.Definition {
	return projection.View[string, ownerBalance]{
		Name: name, Version: version, Events: r.catalog,
		Folds: []projection.Fold[string, ownerBalance]{projection.On(
			func(e projection.Event[posted]) string { return accountOf(e, keys) },
			func(b ownerBalance, e projection.Event[posted]) ownerBalance { return b.add(e.Payload) })},
	}
}

func (r rebuilds) handler(name string, keys int) projection.Definition {
	upsert := "INSERT INTO " + name + " AS r VALUES ($1, $2) ON CONFLICT (account) DO UPDATE SET cents = r.cents + excluded.cents"
	return projection.Projection{
		Name: name, Version: 1, Effects: projection.FromBeginning, Events: r.catalog, Tables: []string{name},
		Setup: func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `CREATE TABLE `+name+` (account text COLLATE "C" PRIMARY KEY, cents bigint NOT NULL) WITH (fillfactor = 80)`)
			return err
		},
		Handlers: []projection.Handler{projection.Handle(func(ctx context.Context, _ pgx.Tx, e projection.Event[posted]) error {
			projection.Queue(ctx, upsert, accountOf(e, keys), e.Payload.Cents)
			return nil
		})},
	}
}

// catchUp runs runner until p has applied token.
func catchUp(ctx context.Context, e *env, runner projector.Runner, token eventstore.Token, p projection.Named) error {
	return catchup.To(ctx, e.pool, runner.Run, projection.NewWaiter(e.pool, projection.WaiterConfig{}), token, []projection.Named{p})
}

// timeBuild installs p, replays the first events of the log and switches to it.
func timeBuild(ctx context.Context, e *env, store *pgstore.Store, p projection.Definition, events int) (time.Duration, error) {
	end := eventstore.MakeToken(store.Epoch(), eventstore.Mark{Position: eventstore.PositionAt(int64(events))})
	runner, err := projector.NewRunner(e.pool, catchup.Prefix(store.Log(), end), projection.Config{}, p)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if err := projector.Install(ctx, e.pool, p); err != nil {
		return 0, err
	}
	if err := catchUp(ctx, e, runner, end, p); err != nil {
		return 0, err
	}
	return time.Since(start), nil
}

// rate builds p, checks the rows and returns events per second.
func (r rebuilds) rate(ctx context.Context, p projection.Definition, events, keys int) (float64, error) {
	took, err := timeBuild(ctx, r.env, r.store, p, events)
	if err != nil {
		return 0, err
	}
	ref := p.ConsumerRef()
	var rows, cents, active int
	err = r.pool.QueryRow(ctx, `SELECT count(*), sum(cents), (SELECT version FROM daybook.projection_versions WHERE consumer = $1 AND role = 'active')
		FROM readmodels.`+ref.Name, ref.Name).Scan(&rows, &cents, &active)
	if err == nil && (rows != keys || cents != events || active != ref.Version) {
		err = fmt.Errorf("%s: version %d is active with %d rows and %d cents, want %d and %d", ref, active, rows, cents, keys, events)
	}
	return float64(events) / took.Seconds(), err
}
