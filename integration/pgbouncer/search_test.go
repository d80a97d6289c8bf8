//go:build unix

package pgbouncer

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

func TestSearchAndItsReindexBehindPooler(t *testing.T) {
	type memo struct{ Text string }
	memoType := aggregate.Define("memo", func(_, e memo) memo { return e }, eventstore.NewCatalog(eventstore.TypeOf[memo]("memo.written")))
	view := projection.View[string, memo]{Name: "memos", Version: 1, Folds: projection.StateOf(memoType), Search: []string{"text"}}
	cfg, err := pgxpool.ParseConfig(serve(t))
	check(t, err)
	_, err = postgres.DetectPooler(t.Context(), cfg)
	check(t, err)
	pool := livetest.Connect(t, cfg)
	app := daybook.New(pool, daybook.Config{})
	t.Cleanup(app.Close)
	memos := daybook.Aggregate(app, memoType)
	app.Project(view)
	check(t, app.Migrate(t.Context()))
	livetest.Start(t, func(ctx context.Context) error { return app.Run(ctx) })
	for _, month := range []string{"march", "april"} {
		_, err := memos.Handle(t.Context(), month, func(memo) ([]memo, error) { return []memo{{"Rent for " + month}}, nil })
		check(t, err)
	}
	check(t, app.WaitIdle(t.Context()))
	wantFound := func(text string, want int) {
		t.Helper()
		page, err := view.Find(t.Context(), pool, projection.Query{Search: text})
		check(t, err)
		count, err := view.Count(t.Context(), pool, projection.Query{Search: text})
		if err != nil || len(page.Rows) != want || count != int64(want) {
			t.Errorf("%q: got %d rows, the count %d and %v, want %d", text, len(page.Rows), count, err, want)
		}
	}
	wantFound("rent", 2)
	wantFound("rent mar", 1)

	const fileSQL = "SELECT relfilenode FROM pg_class WHERE relnamespace = 'readmodels'::regnamespace AND reloptions = '{fastupdate=off}'"
	before := livetest.QueryValue[uint32](t, pool, fileSQL)
	status, err := app.DeleteStream(t.Context(), memoType.Stream("march"), "support", "test")
	check(t, err)
	if livetest.QueryValue[uint32](t, pool, fileSQL) == before || len(status.Unchecked) > 0 {
		t.Errorf("the index was not rebuilt: %+v", status)
	}
	wantFound("rent", 1)
}
