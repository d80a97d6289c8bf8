package readside

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/bench/ledger"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

const titleBytes = 32_000

// Marks compares appends to an inline searched view: titles full of combining marks, and one of accented letters.
func Marks(ctx context.Context, rig ledger.Rig) ([]ledger.Result, error) {
	pool, err := rig.Database()
	if err != nil {
		return nil, err
	}
	app := newApp(pool)
	defer app.Close()
	app.Project(projection.View[string, book]{
		Name: "books", Version: 1, Events: bookEvents, Search: []string{"title"}, Inline: true,
		Folds: []projection.Fold[string, book]{
			projection.On(projection.ByStream, func(_ book, e projection.Event[book]) book { return e.Payload }),
		},
	})
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	store, err := app.Open(ctx)
	if err != nil {
		return nil, err
	}
	side := func(name, unit string, refused bool) ledger.Side {
		title := strings.Repeat(unit, max(1, titleBytes/len(unit)))
		return ledger.Side{Name: name, Measure: func() (float64, error) { return timeAppend(ctx, store, rig.Slot/4, title, refused) }}
	}
	times, err := rig.Compare("µs for an append",
		side("accents", "éàüñôçå ", false), side("one run", markedLetter(titleBytes/2), true), side("runs of 30", markedLetter(30), false))
	if err != nil {
		return nil, err
	}
	const against = "writing 32 kB of ordinary accents"
	return []ledger.Result{
		{Name: "time of refusing 32 kB of combining marks in one run", Against: against, Bound: 2, AtMost: true, Rounds: ratios(times[1], times[0])},
		{Name: "time of writing 32 kB of combining marks in runs of 30", Against: against, Bound: 2, AtMost: true, Rounds: ratios(times[2], times[0])},
	}, nil
}

// markedLetter returns a letter with n marks, whose halves normalizing must exchange.
func markedLetter(n int) string {
	return "a" + strings.Repeat("\u0301", n/2) + strings.Repeat("\u0323", n/2)
}

// timeAppend appends books for the duration d, and returns the median time in microseconds.
func timeAppend(ctx context.Context, store eventstore.Store, d time.Duration, title string, refused bool) (float64, error) {
	var times []float64
	for end := time.Now().Add(d); len(times) == 0 || time.Now().Before(end); {
		event, err := bookEvents.Encode(book{Title: title})
		if err != nil {
			return 0, err
		}
		start := time.Now()
		_, err = store.Append(ctx, eventstore.To(eventstore.StreamID{Category: "book", ID: uuid.NewString()}, eventstore.AnyVersion, event))
		times = append(times, float64(time.Since(start).Microseconds()))
		if (err != nil) != refused {
			return 0, fmt.Errorf("the append returned %v, want a refusal: %t", err, refused)
		}
	}
	return median(times), nil
}
