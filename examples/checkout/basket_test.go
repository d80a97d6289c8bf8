package main_test

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
)

func TestGenerateIsDeterministic(t *testing.T) {
	t.Parallel()
	if !reflect.DeepEqual(basket.GenerateWithSellers(50, 7), basket.GenerateWithSellers(50, 7)) {
		t.Error("the same seed gives different orders")
	}
	if reflect.DeepEqual(basket.GenerateWithSellers(50, 7), basket.GenerateWithSellers(50, 8)) {
		t.Error("different seeds give the same orders")
	}
}

func TestStockCoversTheOrders(t *testing.T) {
	t.Parallel()
	got := basket.Stock([]basket.Order{{Basket: basketOf(cups, order.Line{SKU: basket.SoldOut, Quantity: 1})}, {Basket: basketOf(cups, samovar)}})
	if want := map[string]int64{"cup": 4, "samovar": 1}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func writeFile(t *testing.T, name, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestRead(t *testing.T) {
	t.Parallel()
	want := []basket.Order{
		{Basket: order.Basket{Account: "ann", Card: "visa", Country: "DE", Lines: []order.Line{{SKU: "cup", Quantity: 2, Cents: 1790}}}},
		{Basket: order.Basket{Account: "bob", Card: "declined", Country: "AQ", Lines: []order.Line{{SKU: "sold-out", Quantity: 1, Cents: 500}}}},
	}
	for name, text := range map[string]string{
		"orders.csv":  "sku,account,cents, quantity,country,card\ncup,ann,1790,2,DE,visa\nsold-out,bob,500,1,AQ,declined\n",
		"orders.JSON": `[{"account":"ann","sku":"cup","quantity":2,"cents":1790,"card":"visa","country":"DE"},{"account":"bob","sku":"sold-out","quantity":1,"cents":500,"card":"declined","country":"AQ"}]`,
	} {
		if got, err := basket.ReadOrders(writeFile(t, name, text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}

func TestReadRejectsInvalidFiles(t *testing.T) {
	t.Parallel()
	const header = "account,sku,quantity,cents,card,country\n"
	for name, c := range map[string]struct {
		file, text, want string
		row              int
	}{
		"unknown extension": {"orders.xlsx", "", "rename the file", 0},
		"empty":             {"orders.csv", "", "a header must name", 0},
		"no orders":         {"orders.csv", header, "no orders", 0},
		"missing column":    {"orders.csv", "account,sku\nann,cup\n", "quantity", 0},
		"invalid number":    {"orders.csv", header + "ann,cup,2,1790,visa,DE\nann,cup,two,1790,visa,DE\n", "whole numbers", 2},
		"no account":        {"orders.csv", header + ",cup,2,1790,visa,DE\n", "must not be empty", 1},
		"few fields":        {"orders.csv", header + "ann,cup\n", "wrong number of fields", 1},
		"no array":          {"orders.json", `{"account":"ann"}`, "array", 0},
		"unknown field":     {"orders.json", `[{"acount":"ann"}]`, "acount", 0},
		"no price":          {"orders.json", `[{"account":"ann","sku":"cup","quantity":2}]`, "the price is missing", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := basket.ReadOrders(writeFile(t, c.file, c.text))
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want %q", err, c.want)
			}
			var row *basket.RowError
			if errors.As(err, &row) != (c.row > 0) || row != nil && row.Row != c.row {
				t.Errorf("got error %v, want row %d", err, c.row)
			}
		})
	}
	if _, err := basket.ReadOrders(filepath.Join(t.TempDir(), "none.csv")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("missing file: got %v, want os.ErrNotExist", err)
	}
}
