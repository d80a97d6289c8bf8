package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

type itemStocked struct{ Item string }

type inventory struct {
	Stock map[string]int
	Total int
}

var inventoryType = aggregate.Define("inventory", func(s inventory, e itemStocked) inventory {
	if s.Stock == nil {
		s.Stock = map[string]int{}
	}
	s.Stock[e.Item]++
	s.Total++
	return s
}, eventstore.NewCatalog(eventstore.TypeOf[itemStocked]("inventory.stocked")))

// largeStateFigure compares the time of one caller's commands on cached states with 10,000 and with 100 map entries.
// Each command changes one entry.
func largeStateFigure(ctx context.Context, e *env) (figure, error) {
	store, err := pgstore.New(ctx, e.pool, pgstore.Config{})
	if err != nil {
		return figure{}, err
	}
	defer store.Close()
	inventories := aggregate.NewRepository(store, inventoryType, aggregate.WithCache(64<<20))
	var sides []side
	for _, entries := range []int{100, 10_000} {
		total := 0
		stock := func(n int) error {
			events := make([]itemStocked, n)
			for i := range events {
				events[i].Item = fmt.Sprintf("item-%05d", (total+i)%entries)
			}
			total += n
			result, err := inventories.Handle(ctx, strconv.Itoa(entries), func(inventory) ([]itemStocked, error) { return events, nil })
			if got := result.State; err == nil && (got.Total != total || len(got.Stock) != min(total, entries)) {
				err = fmt.Errorf("the state has %d entries and a total of %d after %d events", len(got.Stock), got.Total, total)
			}
			return err
		}
		for total < entries {
			if err := stock(min(entries, 1000)); err != nil {
				return figure{}, err
			}
		}
		sides = append(sides, warmedSide(ctx, fmt.Sprintf("(%d entries)", entries), 1, slot/2, func() error { return stock(1) }))
	}
	rates, err := compare("cached commands/s", sides...)
	if err != nil {
		return figure{}, err
	}
	return newFigure("growth", "time of a cached command, state with 10,000 map entries", "×", "100 entries", 3, false, divide(rates[0], rates[1])), nil
}
