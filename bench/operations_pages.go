package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/daybook-go/daybook/console"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// consolePages lists each page with a text that proves it found its data. {n} is a trip in the middle of the log.
var consolePages = []struct{ name, path, want string }{
	{"overview", "", "failing"},
	{"overview of 24 hours", "?range=24h", "failing"},
	{"search", "search?q=t{n}", "trip-t{n}"},
	{"search without a match", "search?q=unknown", "unknown"},
	{"streams", "streams", "booking-t"},
	{"stream", "stream?id=trip-t{n}", "trip.moved"},
	{"trace", "trace?id=request-{n}&near={position}", "trip-t{n}"},
	{"projections", "projections", "failing"},
	{"projection", "projection?name=failing", "failing"},
	{"sagas", "sagas", "trip"},
	{"instances of a saga", "sagas?saga=trip", "key=t"},
	{"completed sagas", "sagas?saga=trip&state=completed", "key=t"},
	{"sagas without a match", "sagas?saga=trip&state=compensated", "trip"},
	{"saga", "saga?saga=trip&key=t{n}", "leg-4"},
	{"dead letters", "deadletters", "no fare"},
	{"dead letter", "deadletter?id={letter}", "no fare"},
	{"schedules", "schedules", "report"},
	{"schedule", "schedule?job=report", "report"},
	{"commands", "commands", "no seat"},
	{"queued commands", "commands?state=queued", "trip.queued"},
	{"commands without a match", "commands?type=unknown", "unknown"},
	{"events", "events", "trip.moved"},
	{"events of a type", "events?type=trip.moved", "trip-t"},
	{"events of a category and time", "events?category=booking&since=24h", "booking-t"},
	{"events without a match", "events?type=unknown", `class="empty"`},
	{"event types", "event-types", "trip.moved"},
	{"workers", "workers", "Workers"},
	{"activity", "activity", "Activity"},
}

// pageFigures compares the console's pages on stores of 100,000 and 1 million events, with three streams and one
// finished saga and command per ten events, and without the optional indexes. The console caches no results.
// -quick keeps these sizes, because limits and query plans depend on them.
func pageFigures(ctx context.Context, e *env) ([]figure, error) {
	sides := make([][]side, len(consolePages))
	for _, events := range []int{100_000, 1_000_000} {
		schema, start := fmt.Sprint("console_", events), time.Now()
		if err := seedTrips(ctx, e, schema, events); err != nil {
			return nil, err
		}
		if err := seedCommands(ctx, e, schema, events/eventsPerTrip); err != nil {
			return nil, err
		}
		fmt.Printf("  stored %d events in %s\n", events, time.Since(start).Round(time.Second))
		var letter, position string
		trip := fmt.Sprint(events / eventsPerTrip / 2)
		const sql = `SELECT l.letter, e.position::text FROM {schema}.letters l, {schema}.events e WHERE e.stream_id = $1`
		if err := e.pool.QueryRow(ctx, pgsql.Expand(sql, schema), "booking-t"+trip).Scan(&letter, &position); err != nil {
			return nil, err
		}
		app := tripApp(e, schema)
		defer app.Close()
		ui, err := console.New(app, console.Config{Authorize: func(http.ResponseWriter, *http.Request) (console.User, error) {
			return console.User{Name: "bench", Role: console.Operator, Payloads: true}, nil
		}})
		if err != nil {
			return nil, err
		}
		defer ui.Close()
		fill := strings.NewReplacer("{n}", trip, "{position}", position, "{letter}", letter).Replace
		for i, page := range consolePages {
			sides[i] = append(sides[i], pageSide(ctx, events, ui, fill(page.path), fill(page.want)))
		}
	}
	for _, sql := range []string{"VACUUM ANALYZE", "CHECKPOINT"} {
		if _, err := e.pool.Exec(ctx, sql); err != nil {
			return nil, err
		}
	}
	var figures []figure
	var failed error
	for i, page := range consolePages {
		times, err := compare(page.name+", ms", sides[i]...)
		if failed = errors.Join(failed, err); err == nil {
			figures = append(figures, newFigure("operations", page.name+", 1 million events", "×", "the page's time at 100,000", 2, false, divide(times[1], times[0])))
		}
	}
	return figures, failed
}

// pageSide measures the median time of a page in milliseconds. Both stores get the same number of requests, because
// PostgreSQL may change a statement's plan after its fifth execution.
func pageSide(ctx context.Context, events int, ui http.Handler, path, want string) side {
	return side{fmt.Sprintf("(%d events)", events), func() (float64, error) {
		times := make([]float64, 15)
		for i := range times {
			start := time.Now()
			if err := get(ctx, ui, path, want); err != nil {
				return 0, err
			}
			times[i] = time.Since(start).Seconds() * 1000
		}
		return median(times), nil
	}}
}
