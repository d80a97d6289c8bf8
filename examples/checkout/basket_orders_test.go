package main_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
)

const orderHeader = "order,account,sku,quantity,cents,card,country\n"

func TestReadOrdersGroupsLines(t *testing.T) {
	t.Parallel()
	want := []basket.Order{
		{Basket: order.Basket{Account: "ann", Card: "visa", Country: "DE", Lines: []order.Line{{SKU: "cup", Quantity: 3, Cents: 2685}, {SKU: "jar", Quantity: 1}}}},
		{Basket: order.Basket{Account: "bob", Card: "visa", Country: "FR", Lines: []order.Line{{SKU: "lamp", Quantity: 1, Cents: 8940}}}},
	}
	const (
		ann = "7,ann,cup,2,1790,visa,DE\n"
		bob = "8,bob,lamp,1,8940,visa,FR\n"
	)
	for name, text := range map[string]string{
		"repeated.csv": orderHeader + ann + "７,ann,jar,1,0,visa.,DE\n7.0,ann,cup,1,895,VISA,de\n" + bob,
		"apart.csv":    strings.Replace(orderHeader, "order", "Order_ID", 1) + ann + bob + "7,,jar,1,0,,\n7,,cup,1,895,,\n",
		"merged.csv":   strings.Replace(orderHeader, "order", "Order No.", 1) + ann + ",,jar,1,0,,\n,,cup,1,895,,\n" + bob[1:],
		"flat.json": `[{"order":7,"account":"ann","sku":"cup","quantity":3,"cents":2685,"card":"visa","country":"DE"},
			{"orderId":"8","account":"bob","sku":"lamp","quantity":1,"cents":8940,"card":"visa","country":"FR"},
			{"order":"7","sku":"jar","quantity":1,"cents":0}]`,
		"nested.json": `[{"lines":[{"sku":"cup","quantity":2,"cents":1790},{"sku":"jar","quantity":1,"cents":0},{"SKU":"cup","quantity":"1","cents":895}],
			"account":"ann","card":"visa","country":"DE"},
			{"account":"bob","card":"visa","country":"FR","Items":[{"sku":"lamp","quantity":1,"cents":8940}]}]`,
	} {
		if got, err := basket.ReadOrders(writeFile(t, name, text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
	got, err := basket.ReadOrders(writeFile(t, "plain.csv", csvHeader+ann[2:]+ann[2:]))
	if err != nil || len(got) != 2 {
		t.Errorf("without an order column: got %+v, %v; want an order for each row", got, err)
	}
}

func TestReadOrdersRejectsUnclearBaskets(t *testing.T) {
	t.Parallel()
	const (
		first = orderHeader + "7,ann,cup,2,1790,visa,DE\n"
		line  = `{"sku":"cup","quantity":1,"cents":895}`
	)
	large := first
	for i := range order.MaxLines {
		large += fmt.Sprintf("7,,part-%d,1,1,,\n", i)
	}
	for name, c := range map[string]struct{ text, want string }{
		"accounts.csv":  {first + "7,bob,jar,1,1150,visa,DE", `row 2: line 3, column "account", value "bob": the order that begins in row 1 has "ann"`},
		"countries.csv": {first + ",,jar,1,1150,,FR", `column "country", value "FR"`},
		"unnamed.csv":   {first + ",ann,jar,1,1150,visa,DE", "fill in the order of both"},
		"rounded.csv":   {first + "1.23457E+15,ann,jar,1,1150,visa,DE", "identifies no order"},
		"error.csv":     {first + "#REF!,ann,jar,1,1150,visa,DE", "identifies no order"},
		"price.csv":     {first + "7,,jar,1,,,", "0 if it is free"},
		"return.csv":    {first + "7,,cup,-1,895,,", "order at least 1"},
		"nobody.csv":    {csvHeader + "ann,cup,2,1790,visa,DE\n,jar,1,1150,,", `row 2: order: incomplete: account ""`},
		"large.csv":     {large, "row 1: order: basket too large: field Lines has 201 different SKUs: split it into orders of at most 200"},
		"empty.json":    {`[{"account":"ann","lines":[]}]`, "the list of lines is empty"},
		"total.json":    {`[{"account":"ann","cents":895,"lines":[` + line + `]}]`, "belongs in each line"},
		"lists.json":    {`[{"account":"ann","lines":[` + line + `],"items":[` + line + `]}]`, "occurs twice"},
		"card.json":     {`[{"account":"ann","lines":[{"card":"visa"}]}]`, "line 1 has other fields"},
		"number.json":   {`[{"account":"ann","lines":[` + line + `,{"sku":"jar","quantity":1.5,"cents":1}]}]`, `row 1: line 2: quantity "1.5"`},
	} {
		if got, err := basket.ReadOrders(writeFile(t, name, c.text)); got != nil || err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %d orders, %v; want %q", name, len(got), err, c.want)
		}
	}
}

func TestGenerateOrdersCoversEveryCase(t *testing.T) {
	t.Parallel()
	orders := basket.GenerateOrders(2000, 1)
	sizes, reviews, moments := map[int]bool{}, map[basket.Review]bool{}, map[basket.Moment]bool{}
	for _, o := range orders {
		if merged, err := o.Basket.Merged(); err != nil || !reflect.DeepEqual(merged, o.Basket) {
			t.Fatalf("%+v: got %v, want a valid basket with one line per SKU", o, err)
		}
		sizes[len(o.Basket.Lines)] = true
		moments[o.Cancel] = true
		if o.Basket.NeedsReview() {
			reviews[o.Review] = true
		}
	}
	if len(sizes) != 20 || !sizes[20] || len(reviews) != int(basket.Ignore)+1 || len(moments) != int(basket.AnyTime)+1 {
		t.Errorf("got sizes %v, reviews %v and moments %v; want all of each", sizes, reviews, moments)
	}
	if !reflect.DeepEqual(orders, basket.GenerateOrders(2000, 1)) || reflect.DeepEqual(orders, basket.GenerateOrders(2000, 2)) {
		t.Error("the orders must depend on the seed, and on nothing else")
	}
}
