package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/checks/catchup"
	"github.com/daybook-go/daybook/internal/projection/projector"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/projection"
)

const (
	listEvents  = 3000
	largeEvents = 70
	largeSize   = 4 << 20
)

type uploaded struct{ Content []byte }

// viewFigures measures a default runner on a row that grows with every event, and on large events.
func viewFigures(ctx context.Context, e *env) ([]figure, error) {
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
	if err != nil {
		return nil, err
	}
	defer store.Close()
	ratios, err := listRatios(ctx, e, store)
	if err != nil {
		return nil, err
	}
	heaps, err := largeEventHeaps(ctx, e, store)
	if err != nil {
		return nil, err
	}
	return []figure{
		newFigure("views", "time for 3,000 appends to one row's list", "×", "a counter view of the same events", 3, false, ratios),
		newFigure("views", "peak heap for 70 events of 4 MiB", " MiB", "", 128, false, heaps),
	}, nil
}

func listRatios(ctx context.Context, e *env, store *pgstore.Store) (ratios []float64, err error) {
	event, err := counter.Catalog().Encode(counted{Cents: 1})
	if err != nil {
		return nil, err
	}
	end, err := store.Append(ctx, eventstore.To(counter.Stream("1"), eventstore.NoStream, slices.Repeat([]eventstore.EventData{event}, listEvents)...))
	if err != nil {
		return nil, err
	}
	type statement struct{ Lines []line }
	sums, lists := totals, projection.View[string, statement]{
		Name: "statements", Events: counter.Catalog(),
		Folds: []projection.Fold[string, statement]{
			projection.On(projection.ByStream, func(s statement, e projection.Event[counted]) statement {
				return statement{append(s.Lines, line{"Expenses:Home:Rent", e.Payload.Cents})}
			}),
		},
	}
	for round := range rounds {
		sums.Version, lists.Version = round+1, round+1
		sum, err := buildView(ctx, e, store, sums, end.Token, "value", listEvents)
		if err != nil {
			return nil, err
		}
		list, err := buildView(ctx, e, store, lists, end.Token, "jsonb_array_length(lines)", listEvents)
		if err != nil {
			return nil, err
		}
		fmt.Printf("  counter %v, list %v\n", sum.Round(time.Millisecond), list.Round(time.Millisecond))
		ratios = append(ratios, list.Seconds()/sum.Seconds())
	}
	return ratios, nil
}

func largeEventHeaps(ctx context.Context, e *env, store *pgstore.Store) (heaps []float64, err error) {
	catalog := eventstore.NewCatalog(eventstore.TypeOf[uploaded]("file.uploaded"))
	content := make([]byte, largeSize)
	_, _ = rand.Read(content) // never fails
	event, err := catalog.Encode(uploaded{content})
	if err != nil {
		return nil, err
	}
	var end eventstore.AppendResult
	for range largeEvents {
		if end, err = store.Append(ctx, eventstore.To(eventstore.StreamID{Category: "file", ID: "1"}, eventstore.AnyVersion, event)); err != nil {
			return nil, err
		}
	}
	sizes := projection.View[string, int]{
		Name: "sizes", Events: catalog,
		Folds: []projection.Fold[string, int]{
			projection.On(projection.ByStream, func(size int, e projection.Event[uploaded]) int { return size + len(e.Payload.Content) }),
		},
	}
	for sizes.Version = 1; sizes.Version <= rounds && err == nil; sizes.Version++ {
		heaps = append(heaps, peakHeap(func() { _, err = buildView(ctx, e, store, sizes, end.Token, "value", largeEvents*largeSize) }))
	}
	return heaps, err
}

// buildView times a new view's catch-up, and checks an SQL expression on its only row.
func buildView[S any](
	ctx context.Context, e *env, store *pgstore.Store, view projection.View[string, S], end eventstore.Token, expression string, want int,
) (time.Duration, error) {
	if err := projector.Install(ctx, e.pool, view); err != nil {
		return 0, err
	}
	runner, err := projector.NewRunner(e.pool, catchup.Prefix(store.Log(), end), projection.Config{}, view)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if err := catchUp(ctx, e, runner, end, view); err != nil {
		return 0, err
	}
	took, got := time.Since(start), 0
	err = e.pool.QueryRow(ctx, fmt.Sprintf("SELECT %s FROM readmodels.%s_v%d", expression, view.Name, view.Version)).Scan(&got)
	if err == nil && got != want {
		err = fmt.Errorf("view %s: %s is %d, want %d", view.Name, expression, got, want)
	}
	return took, err
}
