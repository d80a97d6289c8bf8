package main

import (
	"context"
	"fmt"
	"io"

	"github.com/govalues/decimal"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/window"
)

const defaultSchema = "daybook"

// shop is the application: three aggregates and three read models on one App.
type shop struct {
	app          *daybook.App
	pool         *pgxpool.Pool
	repositories map[kind]*aggregate.Repository[Object, Event]
	orders       projection.View[string, orderRow]
	activity     projection.View[activityKey, int]
	revenue      *window.View[decimal.Decimal]
	projections  *admin.Projections
	search       *projection.Mirror // nil without a search index
}

func newShop(pool *pgxpool.Pool, cfg daybook.Config) *shop {
	viewSchema := "readmodels"
	if cfg.Schema != defaultSchema {
		viewSchema = cfg.Schema + "_readmodels"
	}
	app := daybook.New(pool, cfg)
	s := &shop{
		app: app, pool: pool,
		repositories: map[kind]*aggregate.Repository[Object, Event]{
			orderKind:   daybook.Aggregate(app, orderType),
			itemKind:    daybook.Aggregate(app, itemType),
			packageKind: daybook.Aggregate(app, packageType),
		},
		orders:      ordersView(cfg.Schema, viewSchema),
		activity:    activityView(cfg.Schema, viewSchema),
		revenue:     revenueWindows(cfg.Schema),
		projections: admin.New(pool, cfg.Schema),
	}
	app.Project(s.orders, s.activity, s.revenue)
	return s
}

// head returns a token for the whole log.
func (s *shop) head(ctx context.Context) (eventstore.Token, error) {
	store, err := s.app.Open(ctx)
	if err != nil {
		return eventstore.Token{}, err
	}
	return store.HeadToken(ctx)
}

// rebuild replays the log into a copy of each view. Readers stay on the current rows until the copy has caught up.
func (s *shop) rebuild(ctx context.Context, out io.Writer) error {
	names := []string{s.orders.Name, s.activity.Name, s.revenue.ConsumerRef().Name}
	for _, name := range names {
		if err := s.projections.Rebuild(ctx, name); err != nil {
			return err
		}
	}
	for _, name := range names {
		if err := s.projections.Wait(ctx, name, nil); err != nil {
			return err
		}
		fmt.Fprintln(out, "rebuilt", name)
	}
	return nil
}
