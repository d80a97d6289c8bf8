package main_test

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/checkout/seller"
)

var (
	vase = order.Line{SKU: "vase", Quantity: 1, Cents: 1900, Seller: "acme"}
	rug  = order.Line{SKU: "rug", Quantity: 1, Cents: 6100, Seller: "birch"}
)

func TestLateAcceptanceOpensThePartAgain(t *testing.T) {
	t.Parallel()
	r := seller.Ref{Order: "7", Seller: "acme"}
	aggregatetest.For(t, seller.Type).
		When(seller.Accept(r).Decide).ThenError(seller.ErrNotOffered).
		When(seller.Withdraw(r).Decide).Then().
		When(seller.Offer(r).Decide).Then(seller.Offered(r)).
		When(seller.Withdraw(r).Decide).Then(seller.Withdrawn(r)).
		When(seller.Withdraw(r).Decide).Then().
		When(seller.Accept(r).Decide).Then(seller.Accepted(r)).
		When(seller.Withdraw(r).Decide).Then(seller.Withdrawn(r)).
		When(seller.Accept(r).Decide).Then()
}

func TestSubmitChecksTheSellers(t *testing.T) {
	t.Parallel()
	from := func(name string) order.Line { return order.Line{SKU: "vase", Quantity: 1, Cents: 1, Seller: name} }
	var many []order.Line
	for i := range order.MaxSellers + 1 {
		many = append(many, order.Line{SKU: strconv.Itoa(i), Quantity: 1, Cents: 1, Seller: strconv.Itoa(i)})
	}
	for want, lines := range map[string][]order.Line{
		"field Lines has 101 different sellers: split it into orders of at most 100": many,
		`line 2 has seller "", but an earlier line of item "vase" has seller "acme"`: {vase, from("")},
		`line 1 has seller "shop": leave`:                                            {from(order.Shop)},
		`line 1 has seller "a\nb": use one line`:                                     {from("a\nb")},
		"at most 64 bytes":                                                           {from(strings.Repeat("x", order.MaxSeller+1))},
	} {
		if _, err := (order.Submit{Basket: basketOf(lines...)}).Decide(order.Order{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

const sellerHeader = "order,account,sku,quantity,cents,card,country,Seller\n"

func TestReadOrdersTakesASellerPerLine(t *testing.T) {
	t.Parallel()
	const (
		rows  = "7,ann,vase,1,1900,visa,DE, acme\n,,cup,2,1790,,,\n,,rug,1,6100,,,Silent\n"
		buyer = `"order":7,"account":"ann","card":"visa","country":"DE"`
	)
	lines := []any{`"sku":"vase","quantity":1,"cents":1900,"seller":"acme"`, `"sku":"cup","quantity":2,"cents":1790,"seller":null`,
		`"sku":"rug","quantity":1,"cents":6100,"Seller":"silent"`}
	silent := rug
	silent.Seller = basket.SilentSeller
	want := []basket.Order{{Basket: basketOf(vase, cups, silent)}}
	for name, text := range map[string]string{
		"orders.csv":  sellerHeader + rows,
		"orders.tsv":  strings.ReplaceAll(sellerHeader+rows, ",", "\t"),
		"flat.json":   fmt.Sprintf(`[{`+buyer+`,%s},{"order":7,%s},{"order":7,%s}]`, lines...),
		"nested.json": fmt.Sprintf(`[{`+buyer+`,"lines":[{%s},{%s},{%s}]}]`, lines...),
	} {
		if got, err := basket.ReadOrders(writeFile(t, name, text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}

func TestReadOrdersRejectsUnclearSellers(t *testing.T) {
	t.Parallel()
	const first = sellerHeader + "7,ann,vase,1,1900,visa,DE,acme\n"
	for name, c := range map[string]struct{ text, want string }{
		"none.csv":    {first + "7,,cup,1,895,,,N/A", `row 2: line 3, column "seller", value "N/A": the value names no seller`},
		"shop.csv":    {first + "7,,cup,1,895,,,Shop", "leave the field empty"},
		"long.csv":    {first + "7,,cup,1,895,,," + strings.Repeat("x", order.MaxSeller+1), "at most 64 bytes"},
		"shared.csv":  {first + "7,,vase,1,1900,,,birch", "give each seller's item its own SKU"},
		"beside.json": {`[{"account":"ann","seller":"acme","lines":[{"sku":"cup","quantity":1,"cents":895}]}]`, "belongs in each line"},
	} {
		if got, err := basket.ReadOrders(writeFile(t, name, c.text)); got != nil || err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %d orders, %v; want %q", name, len(got), err, c.want)
		}
	}
}

func TestGenerateWithSellersGivesValidBaskets(t *testing.T) {
	t.Parallel()
	for n := 1; n <= 100; n++ {
		for _, o := range basket.GenerateWithSellers(n, uint64(n)) {
			if merged, err := o.Basket.Merged(); err != nil || !reflect.DeepEqual(merged, o.Basket) {
				t.Fatalf("%+v: got %v, want a valid basket with one line per SKU", o, err)
			}
		}
	}
	if !reflect.DeepEqual(basket.GenerateWithSellers(200, 1), basket.GenerateWithSellers(200, 1)) {
		t.Error("the same seed gives different orders")
	}
	// The programs that call GenerateOrders simulate no sellers.
	if slices.ContainsFunc(basket.GenerateOrders(200, 1), func(o basket.Order) bool { return len(o.Basket.Sellers()) > 0 }) {
		t.Error("GenerateOrders returns a basket with a seller")
	}
}
