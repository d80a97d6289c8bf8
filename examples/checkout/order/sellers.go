package order

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// MaxSellers is the number of sellers that a basket may have. With [MaxLines], it keeps the saga of an order within
	// its 1,000 stored steps.
	MaxSellers = 100
	// MaxSeller is the length of a seller's longest name in bytes. The name is escaped in the names of its steps, which
	// can triple its length.
	MaxSeller = 64
	// Shop stands for the shop itself where its own lines need a name. No seller may have it.
	Shop = "shop"
)

// Sellers returns the sellers of the basket's lines, in the order of first mention. The shop is not among them.
func (b Basket) Sellers() (sellers []string) {
	for _, l := range b.Lines {
		if l.Seller != "" && !slices.Contains(sellers, l.Seller) {
			sellers = append(sellers, l.Seller)
		}
	}
	return sellers
}

// From returns a copy of the basket that has only the lines of one seller, or for "" the shop's own.
func (b Basket) From(seller string) Basket {
	b.Lines = slices.DeleteFunc(slices.Clone(b.Lines), func(l Line) bool { return l.Seller != seller })
	return b
}

func (b Basket) validateSellers() error {
	sellerOf := map[string]string{} // by SKU
	sellers := map[string]bool{}
	for i, l := range b.Lines {
		switch first, seen := sellerOf[l.SKU]; {
		case len(l.Seller) > MaxSeller || !utf8.ValidString(l.Seller) || strings.ContainsFunc(l.Seller, unicode.IsControl):
			return fmt.Errorf("%w: line %d has seller %.40q: use one line of UTF-8 text of at most %d bytes", ErrInvalid, i+1, l.Seller, MaxSeller)
		case l.Seller == Shop:
			return fmt.Errorf("%w: line %d has seller %q: leave the seller of the shop's own lines empty", ErrInvalid, i+1, l.Seller)
		case seen && first != l.Seller: // an item has one reservation per order
			return fmt.Errorf("%w: line %d has seller %q, but an earlier line of item %q has seller %q: give each seller's item its own SKU",
				ErrInvalid, i+1, l.Seller, l.SKU, first)
		}
		sellerOf[l.SKU] = l.Seller
		sellers[l.Seller] = true
	}
	delete(sellers, "")
	if len(sellers) > MaxSellers {
		return fmt.Errorf("%w: field Lines has %d different sellers: split it into orders of at most %d", ErrTooLarge, len(sellers), MaxSellers)
	}
	return nil
}
