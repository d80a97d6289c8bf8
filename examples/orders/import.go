package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/govalues/decimal"

	"github.com/daybook-go/daybook/aggregate"
)

// batchSize is the number of commands in one transaction.
const batchSize = 50

// command is one row of the order log.
type command struct {
	Step
	line   int
	target string          // ID of the order, item or package
	items  []string        // of a new order or package
	price  decimal.Decimal // of a new order
}

// replay executes commands in order, and returns how many of them were new.
func (s *shop) replay(ctx context.Context, commands []command) (imported int, err error) {
	for batch := range slices.Chunk(commands, batchSize) {
		var executed int
		_, err := aggregate.Transact(ctx, s.app.Store(), func(w *aggregate.Work) error {
			executed = 0 // a conflict runs this function again
			for _, c := range batch {
				kind := targets[c.Activity]
				target := s.repositories[kind].In(w, c.target)
				state, err := target.State()
				if err != nil {
					return err
				}
				// Idempotency keys expire, so the aggregate itself recognizes a repeated row.
				if slices.ContainsFunc(state.Steps, func(s Step) bool { return s.Digest == c.Digest }) {
					continue
				}
				if err := s.execute(w, c, target, state); err != nil {
					return fmt.Errorf("line %d: %s %q: %w", c.line, kind, c.target, err)
				}
				executed++
			}
			return nil
		})
		if err != nil {
			return imported, err
		}
		imported += executed
	}
	return imported, nil
}

func (s *shop) execute(w *aggregate.Work, c command, target aggregate.Member[Object, Event], state Object) error {
	switch c.Activity {
	case placeOrder:
		if _, err := s.decideItems(w, c.items, record(ItemOrdered{c.Step, c.target})); err != nil {
			return err
		}
		return target.Decide(record(OrderPlaced{c.Step, c.items, c.price}))
	case confirmOrder:
		return target.Decide(record(OrderConfirmed{c.Step}, placeOrder))
	case remindPayment:
		return target.Decide(record(PaymentReminded{c.Step}, placeOrder))
	case payOrder:
		return target.Decide(record(OrderPaid{c.Step}, placeOrder))
	case markOutOfStock:
		return target.Decide(record(ItemOutOfStock{c.Step}, placeOrder))
	case reorderItem:
		return target.Decide(record(ItemReordered{c.Step}, markOutOfStock))
	case pickItem:
		return target.Decide(record(ItemPicked{c.Step}, placeOrder))
	case createPackage:
		contents, err := s.decideItems(w, c.items, record(ItemPacked{c.Step, c.target}, pickItem))
		if err != nil {
			return err
		}
		return target.Decide(record(PackageCreated{c.Step, contents}))
	case sendPackage:
		return target.Decide(record(PackageSent{c.Step}, createPackage))
	case failDelivery:
		return target.Decide(record(DeliveryFailed{c.Step}, sendPackage))
	case deliverPackage:
		return target.Decide(record(PackageDelivered{c.Step, state.Contents}, sendPackage))
	}
	return fmt.Errorf("activity %q has no command", c.Activity)
}

// decideItems applies a decision to each item, and counts the items by order.
func (s *shop) decideItems(w *aggregate.Work, ids []string, decide func(Object) ([]Event, error)) (Contents, error) {
	contents := Contents{}
	for _, id := range ids {
		item := s.repositories[itemKind].In(w, id)
		if err := item.Decide(decide); err != nil {
			return nil, fmt.Errorf("item %q: %w", id, err)
		}
		state, err := item.State()
		if err != nil {
			return nil, err
		}
		contents[state.Order]++
	}
	return contents, nil
}
