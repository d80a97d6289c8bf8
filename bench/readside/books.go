package readside

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

const (
	pageSize   = 20
	vocabulary = 5000
	// One title in commonEvery has commonWord.
	commonWord  = "garden"
	commonEvery = 10
	// Each of rareWords words is in rareRows titles, whatever the size of the view.
	rareWords = 5
	rareRows  = 10
)

type book struct{ Title, Author string }

var bookEvents = eventstore.NewCatalog(eventstore.TypeOf[book]("book.listed"))

// word returns the nth word of the vocabulary. None starts another.
func word(n int) string {
	const syllables = "badefigokulameniporusatevizobukelomi"
	var w strings.Builder
	for range 3 {
		at := 2 * (n % (len(syllables) / 2))
		w.WriteString(syllables[at : at+2])
		n /= len(syllables) / 2
	}
	return w.String()
}

func rareWord(n int) string { return "quin" + word(n%rareWords) }

// library is a searchable view and its rows.
type library struct {
	pool  *pgxpool.Pool
	view  projection.View[string, book]
	table pgx.Identifier
	size  int
}

// newLibrary lets an App install the view, and copies the rows into its table. That is quicker than a replay, and the
// table computes and indexes their words in the same way.
func newLibrary(ctx context.Context, pool *pgxpool.Pool, size int) (*library, error) {
	view := projection.View[string, book]{
		Name: fmt.Sprint("books_", size), Version: 1, Events: bookEvents, Search: []string{"title", "author"},
		Folds: []projection.Fold[string, book]{
			projection.On(projection.ByStream, func(_ book, e projection.Event[book]) book { return e.Payload }),
		},
	}
	app := newApp(pool)
	defer app.Close()
	app.Project(view)
	if err := app.Migrate(ctx); err != nil {
		return nil, err
	}
	if err := app.Run(ctx, app.WaitIdle); err != nil {
		return nil, err
	}
	l := &library{pool: pool, view: view, table: pgx.Identifier{"readmodels", view.Name + "_v1"}, size: size}
	var halves errgroup.Group
	halves.Go(func() error { return l.fill(ctx, 0, size/2) })
	halves.Go(func() error { return l.fill(ctx, size/2, size) })
	if err := halves.Wait(); err != nil {
		return nil, err
	}
	return l, settle(ctx, pool)
}

func (l *library) fill(ctx context.Context, from, to int) error {
	random := rand.New(rand.NewPCG(1, uint64(from)))
	next := func() string { return word(random.IntN(vocabulary)) }
	rareGap := l.size / (rareWords * rareRows)
	rows := pgx.CopyFromSlice(to-from, func(i int) ([]any, error) {
		n := from + i
		title := "The " + next() + " of " + next()
		if n%commonEvery == 0 {
			title += " " + commonWord
		}
		if n%rareGap == 0 {
			title += " " + rareWord(n/rareGap)
		}
		return []any{fmt.Sprintf("%08d", n), title, next() + " " + next()}, nil
	})
	_, err := l.pool.CopyFrom(ctx, l.table, []string{"key", "title", "author"}, rows)
	return err
}
