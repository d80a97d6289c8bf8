package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

type (
	labelled struct {
		Name  string
		At    time.Time
		Clerk string `privacy:"subject"`
		Email string `privacy:"personal"`
	}
	counted struct{ Change int }

	label struct {
		Name string
		At   time.Time
	}
	count struct{ Change int }
)

type article struct {
	Name       string
	LabelledAt time.Time
	Stock      int
}

func (a article) evolve(event any) article {
	switch e := event.(type) {
	case labelled:
		a.Name, a.LabelledAt = e.Name, e.At
	case counted:
		a.Stock += e.Change
	}
	return a
}

var (
	errSoldOut    = errors.New("the article is sold out")
	articleEvents = eventstore.NewCatalog(eventstore.TypeOf[labelled]("article.labelled"), eventstore.TypeOf[counted]("article.counted"))
	articleType   = aggregate.Define("article", article.evolve, articleEvents, aggregate.Refuses("sold_out", errSoldOut))
)

func (l label) decide(article) ([]any, error) {
	return []any{labelled{l.Name, l.At, "ada", "ada@example.com"}}, nil
}

func (c count) decide(a article) ([]any, error) {
	if a.Stock+c.Change < 0 {
		return nil, errSoldOut
	}
	return []any{counted(c)}, nil
}

// Both views hold the same rows.
var views = map[string]projection.View[string, article]{
	"articles": {Name: "articles", Version: 1, Search: []string{"key", "name"}, Folds: projection.StateOf(articleType)},
	"shelf": {
		Name: "shelf", Version: 1, Search: []string{"key", "name"}, Inline: true,
		Folds: projection.OnAll(articleType, func(a article, e projection.Event[any]) article { return a.evolve(e.Payload) }),
	},
}

func (g *grocer) registerArticles() {
	articles := daybook.Aggregate(g.app, articleType)
	daybook.Command(g.app, "article.label", articles, label.decide)
	daybook.Command(g.app, "article.count", articles, count.decide)
	g.app.Project(views["articles"], views["shelf"])
}

// find returns a line with the cursor of the next page, and a line for each row.
func (g *grocer) find(ctx context.Context, view string, query projection.Query, token eventstore.Token) string {
	page := must(views[view].Find(ctx, g.pool, query, projection.AtLeast(token)))
	var out strings.Builder
	fmt.Fprintln(&out, page.Next)
	for _, row := range page.Rows {
		fmt.Fprintln(&out, row.Key, row.State.Name, row.State.LabelledAt.Format(time.RFC3339Nano), row.State.Stock)
	}
	return out.String()
}
