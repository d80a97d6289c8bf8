package basket

import (
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/shared/table"
)

// group is a basket while its rows are read.
type group struct {
	label  string
	row    int // of its first line
	basket order.Basket
}

// grouper collects rows into baskets.
type grouper struct {
	groups   []*group
	byLabel  map[string]*group
	previous *group // the basket of the row above
}

func (g *grouper) add(r row) error {
	switch {
	case r.SKU == "":
		return r.Invalid("sku", "the item is missing", "name it, or remove the row")
	case r.Quantity < 1:
		return r.Invalid("quantity", "the quantity is below 1", "order at least 1, or remove the row")
	case r.Cents < 0 || strings.TrimSpace(r.Get("cents")) == "":
		return r.Invalid("cents", "the price is missing or negative", "write the price of this line, or 0 if it is free")
	}
	seller, err := sellerOf(r)
	if err != nil {
		return err
	}
	into, err := g.groupOf(r)
	if err != nil {
		return err
	}
	b := &into.basket
	for _, field := range []struct {
		column, value string
		have          *string
	}{{"account", r.Account, &b.Account}, {"card", r.Card, &b.Card}, {"country", r.Country, &b.Country}} {
		if *field.have == "" {
			*field.have = field.value
		}
		if field.value != "" && !sameText(field.value, *field.have) {
			reason := fmt.Sprintf("the order that begins in row %d has \"%s\"", into.row, table.Show(*field.have))
			return r.Invalid(field.column, reason, "write the same value in all rows of an order, or give this row another order")
		}
	}
	b.Lines = append(b.Lines, order.Line{SKU: r.SKU, Quantity: r.Quantity, Cents: r.Cents, Seller: seller})
	g.previous = into
	return nil
}

// groupOf returns the basket that a row continues, or a new one.
func (g *grouper) groupOf(r row) (*group, error) {
	label, err := labelOf(r)
	if err != nil {
		return nil, err
	}
	follows := r.mayContinue && g.previous != nil
	switch {
	case r.continues, follows && label == "" && r.Account == "":
		return g.previous, nil
	case g.byLabel[label] != nil:
		return g.byLabel[label], nil
	case follows && (label == "") != (g.previous.label == "") && sameText(r.Account, g.previous.basket.Account):
		return nil, r.Invalid("account", "ambiguous: the row above has the same account, and only one of the two names its order", "fill in the order of both")
	}
	created := &group{label: label, row: r.number}
	g.groups = append(g.groups, created)
	if label != "" {
		g.byLabel[label] = created
	}
	return created, nil
}

// notALabel matches placeholders, the errors of spreadsheets, and long numbers that a spreadsheet has rounded. Each of
// them could join the rows of different orders.
var notALabel = regexp.MustCompile(`(?i)^(-+|\?+|#?n/a|nan|null|none|#[a-z/0]+[!?]|\d[.,]\d+e\+\d+)$`)

// labelOf returns the values of a record's order columns, or "" if they are blank.
func labelOf(r record) (string, error) {
	var values []string
	for _, column := range orderColumns {
		value := norm.NFKC.String(normalize(r.Get(column)))
		number, _ := table.ParseNumber(value)
		digits, whole := number.Integer()
		switch {
		case whole && number.Mark != 0: // a spreadsheet has turned 1001 into 1001.0
			values = append(values, digits)
		case !whole && notALabel.MatchString(value):
			return "", r.Invalid(column, "the value identifies no order", "write the order's number as text")
		case value != "":
			values = append(values, value)
		}
	}
	return strings.Join(values, "\n"), nil
}

// sameText reports whether two fields differ at most in case, width and a final period.
func sameText(a, b string) bool {
	return strings.EqualFold(strings.TrimSuffix(norm.NFKC.String(a), "."), strings.TrimSuffix(norm.NFKC.String(b), "."))
}
