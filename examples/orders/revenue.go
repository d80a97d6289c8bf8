package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

// revenueWindows sums the prices of the orders placed on each UTC day.
func revenueWindows(storeSchema string) *window.View[decimal.Decimal] {
	name := "sales_revenue"
	if storeSchema != defaultSchema { // the name must be unique in the database
		name += fmt.Sprintf("_%08x", crc32.ChecksumIEEE([]byte(storeSchema)))
	}
	return window.New(window.Config[decimal.Decimal]{
		Name: name, Version: 1, Events: events, StoreSchema: storeSchema,
		Windows: window.Days(time.UTC),
		Late:    window.CountLate, // a file imported later may correct any day
		Folds: []window.Fold[decimal.Decimal]{window.On(
			func(e projection.Event[OrderPlaced]) (key string, at time.Time) { return "", e.Payload.At },
			func(sum decimal.Decimal, e projection.Event[OrderPlaced]) (decimal.Decimal, error) {
				return sum.AddExact(e.Payload.Price, 2)
			})},
	})
}

type dayRevenue struct {
	Day   string `json:"day"`
	Value string `json:"value"`
}

// revenueByDay returns the days with orders, oldest first. It includes open windows, so it needs no Flush.
func (s *shop) revenueByDay(ctx context.Context) ([]dayRevenue, error) {
	head, err := s.head(ctx)
	if err != nil {
		return nil, err
	}
	late, _, err := s.revenue.Late(ctx, s.pool, projection.Query{Limit: 1}, projection.AtLeast(head))
	if err != nil {
		return nil, err
	}
	if len(late) > 0 {
		return nil, fmt.Errorf("%q counts toward no day (%s): give it a %s in the years 1970 to 9998, and import into a new --schema",
			late[0].Stream, late[0].Reason, timeColumn)
	}
	days := []dayRevenue{}
	for row, err := range s.revenue.Range(ctx, s.pool, "", time.Time{}, time.Time{}, projection.AtLeast(head)) {
		if err != nil {
			return nil, err
		}
		days = append(days, dayRevenue{row.Start.Format(time.DateOnly), row.Value.Pad(2).String()})
	}
	return days, nil
}
