package order

// This file holds the order of one line, which versions 1 and 2 of the checkout saga were limited to.

import (
	"errors"
	"fmt"
)

// ErrNoBasket refuses a [RequestCancellation] for an order of [Place], whose saga might never answer it.
var ErrNoBasket = errors.New("order: placed without a basket: cancel it with Cancel")

// Placed records an order of one line.
type Placed struct {
	Account  string // the customer's account
	SKU      string // the ordered item
	Quantity int64
	Cents    int64 // the total price
	Card     string
	Country  string // the destination
}

func (Placed) orderEvent() {}

// Basket returns the order as a basket.
func (p Placed) Basket() Basket {
	return Basket{Account: p.Account, Lines: []Line{{SKU: p.SKU, Quantity: p.Quantity, Cents: p.Cents}}, Card: p.Card, Country: p.Country}
}

// Place creates an order of one line, without a review or a grace period. New code uses [Submit].
type Place Placed

// Decide places the order. Repeating the command with the same contents succeeds without an event.
func (c Place) Decide(o Order) ([]Event, error) {
	switch {
	case c.Account == "" || c.SKU == "" || c.Quantity < 1 || c.Cents < 1:
		return nil, fmt.Errorf("%w: account %q, item %q, quantity %d, price %d: account and item must not be empty, and quantity and price must be at least 1",
			ErrInvalid, c.Account, c.SKU, c.Quantity, c.Cents)
	case o.Status == "":
		return []Event{Placed(c)}, nil
	case o.Placed != Placed(c):
		return nil, fmt.Errorf("%w: use a new order ID", ErrPlaced)
	}
	return nil, nil
}
