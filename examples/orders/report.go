package main

import (
	"context"
	"time"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/projection"
)

// report sums the events whose time satisfies include. It first waits until the views have processed the whole log.
func (s *shop) report(ctx context.Context, include func(time.Time) bool) (map[string]any, error) {
	head, err := s.head(ctx)
	if err != nil {
		return nil, err
	}
	var orders orderTotals
	for row, err := range s.orders.All(ctx, s.pool, projection.AtLeast(head)) {
		if err == nil && include(row.State.PlacedAt) {
			err = orders.add(row.State, include)
		}
		if err != nil {
			return nil, err
		}
	}
	counts := map[Activity]int{}
	for row, err := range s.activity.All(ctx, s.pool, projection.AtLeast(head)) {
		if err != nil {
			return nil, err
		}
		if include(row.Key.At) {
			counts[row.Key.Activity] += row.State
		}
	}
	return map[string]any{
		"orders_placed":           orders.placed,
		"orders_confirmed":        counts[confirmOrder],
		"orders_paid":             orders.placed - orders.unpaid,
		"orders_unpaid":           orders.unpaid,
		"orders_fully_delivered":  orders.fullyDelivered,
		"orders_partly_delivered": orders.partlyDelivered,
		"payment_reminders":       counts[remindPayment],
		"items_picked":            counts[pickItem],
		"items_out_of_stock":      counts[markOutOfStock],
		"packages_sent":           counts[sendPackage],
		"packages_delivered":      counts[deliverPackage],
		"failed_deliveries":       counts[failDelivery],
		"value_placed":            orders.value.String(),
		"value_unpaid":            orders.unpaidValue.String(),
	}, nil
}

type orderTotals struct {
	placed, unpaid, fullyDelivered, partlyDelivered int
	value, unpaidValue                              decimal.Decimal
}

func (t *orderTotals) add(o orderRow, include func(time.Time) bool) (err error) {
	delivered := 0
	for _, at := range o.Delivered {
		if include(at) {
			delivered++
		}
	}
	if delivered == o.Items {
		t.fullyDelivered++
	} else if delivered > 0 {
		t.partlyDelivered++
	}
	if o.PaidAt == nil || !include(*o.PaidAt) {
		t.unpaid++
		if t.unpaidValue, err = t.unpaidValue.AddExact(o.Price, 2); err != nil {
			return err
		}
	}
	t.placed++
	t.value, err = t.value.AddExact(o.Price, 2)
	return err
}
