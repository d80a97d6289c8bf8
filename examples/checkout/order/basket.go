package order

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

const (
	// MaxLines is the number of different SKUs that a basket may have. The saga has a step for each.
	MaxLines = 200
	// MaxSKU is the length of the longest SKU in bytes. The SKU is part of its step's name.
	MaxSKU = 200
	// ReviewFrom is the total in cents from which a basket needs a review.
	ReviewFrom = 2000_00
)

// Line is a quantity of one item.
type Line struct {
	SKU      string
	Quantity int64
	Cents    int64  // the price of the whole line
	Seller   string // empty for the shop's own lines
}

// Basket is what a customer orders.
type Basket struct {
	Account string
	Lines   []Line
	Card    string
	Country string // the destination
	Partial bool   // the customer accepts the order without the lines that are sold out, or whose seller is left out
}

// Total returns the number of items and their price.
func (b Basket) Total() (quantity, cents int64) {
	for _, l := range b.Lines {
		quantity += l.Quantity
		cents += l.Cents
	}
	return quantity, cents
}

// Quantities returns the ordered quantity of each SKU.
func (b Basket) Quantities() map[string]int64 {
	quantities := make(map[string]int64, len(b.Lines))
	for _, l := range b.Lines {
		quantities[l.SKU] += l.Quantity
	}
	return quantities
}

// Without returns a copy of the basket that lacks the lines of these SKUs.
func (b Basket) Without(skus ...string) Basket {
	b.Lines = slices.DeleteFunc(slices.Clone(b.Lines), func(l Line) bool { return slices.Contains(skus, l.SKU) })
	return b
}

// NeedsReview reports whether a person must approve the order before its card is charged.
func (b Basket) NeedsReview() bool {
	_, cents := b.Total()
	return cents >= ReviewFrom
}

// Merged returns the basket with one line per SKU, in the order of first mention. It fails with [ErrInvalid] or
// [ErrTooLarge] if the basket cannot be ordered.
func (b Basket) Merged() (Basket, error) {
	if err := b.validate(); err != nil {
		return Basket{}, err
	}
	var lines []Line
	index := map[string]int{} // by SKU
	for _, l := range b.Lines {
		i, seen := index[l.SKU]
		if !seen {
			index[l.SKU] = len(lines)
			lines = append(lines, l)
			continue
		}
		lines[i].Quantity += l.Quantity
		lines[i].Cents += l.Cents
	}
	if len(lines) > MaxLines {
		return Basket{}, fmt.Errorf("%w: field Lines has %d different SKUs: split it into orders of at most %d", ErrTooLarge, len(lines), MaxLines)
	}
	b.Lines = lines
	return b, nil
}

func (b Basket) validate() error {
	var quantity, cents int64
	for i, l := range b.Lines {
		switch {
		case l.SKU == "" || l.Quantity < 1 || l.Cents < 0:
			return fmt.Errorf("%w: line %d has item %q, quantity %d, price %d: name the item, order at least 1, and use no negative price",
				ErrInvalid, i+1, l.SKU, l.Quantity, l.Cents)
		case len(l.SKU) > MaxSKU || !utf8.ValidString(l.SKU) || strings.ContainsFunc(l.SKU, unicode.IsControl):
			return fmt.Errorf("%w: line %d has item %.40q: use one line of UTF-8 text of at most %d bytes", ErrInvalid, i+1, l.SKU, MaxSKU)
		case l.Quantity > math.MaxInt64-quantity || l.Cents > math.MaxInt64-cents:
			return fmt.Errorf("%w: line %d has quantity %d, price %d: keep the totals within 64 bits", ErrTooLarge, i+1, l.Quantity, l.Cents)
		}
		quantity += l.Quantity
		cents += l.Cents
	}
	if b.Account == "" || cents < 1 {
		return fmt.Errorf("%w: account %q, %d lines, price %d: the account must not be empty, and the price must be at least 1",
			ErrInvalid, b.Account, len(b.Lines), cents)
	}
	return b.validateSellers()
}

func (b Basket) equal(other Basket) bool {
	return b.Account == other.Account && b.Card == other.Card && b.Country == other.Country && b.Partial == other.Partial &&
		slices.Equal(b.Lines, other.Lines)
}

// Submit places an order for a basket.
type Submit struct {
	Basket Basket
	// Grace is how long the parcel waits after the payment, so that the customer can still cancel.
	Grace time.Duration
}

// Decide places the order, with one line per SKU. Repeating the command with the same basket succeeds without an event.
func (c Submit) Decide(o Order) ([]Event, error) {
	basket, err := c.Basket.Merged()
	switch {
	case err != nil:
		return nil, err
	case o.Status == "":
		return []Event{Submitted{Basket: basket, Grace: c.Grace}}, nil
	case !o.Basket.equal(basket):
		return nil, fmt.Errorf("%w: use a new order ID", ErrPlaced)
	}
	return nil, nil
}
