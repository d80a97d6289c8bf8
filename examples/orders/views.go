package main

import (
	"maps"
	"slices"
	"time"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/projection"
)

// orderRow stores times instead of flags, so that a report can describe any moment.
type orderRow struct {
	Price     decimal.Decimal
	Items     int
	PlacedAt  time.Time
	PaidAt    *time.Time
	Delivered []time.Time // one for each delivered item
}

func ordersView(storeSchema, schema string) projection.View[string, orderRow] {
	ordersInPackage := func(e projection.Event[PackageDelivered]) []string {
		return slices.Sorted(maps.Keys(e.Payload.Contents))
	}
	return projection.View[string, orderRow]{
		Name: "sales_orders", Version: 1, Events: events, StoreSchema: storeSchema, Schema: schema,
		Folds: []projection.Fold[string, orderRow]{
			projection.Of(func(o orderRow, e OrderPlaced) orderRow {
				o.Price = e.Price
				o.Items = len(e.Items)
				o.PlacedAt = e.At
				return o
			}),
			projection.Of(func(o orderRow, e OrderPaid) orderRow {
				o.PaidAt = &e.At
				return o
			}),
			projection.OnEach(ordersInPackage, func(id string, o orderRow, e projection.Event[PackageDelivered]) orderRow {
				for range e.Payload.Contents[id] {
					o.Delivered = append(o.Delivered, e.Payload.At)
				}
				return o
			}),
		},
	}
}

// activityKey is the key of a row that counts the events of one activity at one instant.
type activityKey struct {
	At       time.Time
	Activity Activity
}

func activityView(storeSchema, schema string) projection.View[activityKey, int] {
	return projection.View[activityKey, int]{
		Name: "sales_activity", Version: 1, Events: events, StoreSchema: storeSchema, Schema: schema,
		Folds: []projection.Fold[activityKey, int]{
			count[OrderConfirmed](), count[PaymentReminded](), count[ItemPicked](), count[ItemOutOfStock](),
			count[PackageSent](), count[PackageDelivered](), count[DeliveryFailed](),
		},
	}
}

// count returns a fold that counts the events of type E.
func count[E Event]() projection.Fold[activityKey, int] {
	key := func(e projection.Event[E]) activityKey {
		s := e.Payload.step()
		return activityKey{s.At, s.Activity}
	}
	return projection.On(key, func(n int, _ projection.Event[E]) int { return n + 1 })
}
