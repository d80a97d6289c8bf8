package main_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/examples/checkout/basket"
	"github.com/daybook-go/daybook/examples/checkout/order"
)

const (
	csvHeader = "account,sku,quantity,cents,card,country\n"
	jsonOrder = `[{"account":"zo\u00eb","sku":"jar","quantity":3,"cents":3450,"card":"declined","country":"AQ"}]`
)

func TestReadAcceptsSpreadsheetFormats(t *testing.T) {
	t.Parallel()
	want := []basket.Order{{Basket: order.Basket{Account: "zoë", Card: "declined", Country: "AQ", Lines: []order.Line{{SKU: "jar", Quantity: 3, Cents: 3450}}}}}
	for name, text := range map[string]string{
		"sheet.csv":  "\ufeffOrders\r\nAccount;SKU;Quantity;Cents;Card;Country\r\n;;;;;\r\nzoë;jar;3,00;3 450;Declined.;aq\r\n",
		"tabs.txt":   strings.ReplaceAll(csvHeader+"zoe\u0308,jar,3,3450,declined,AQ", ",", "\t"),
		"bom.json":   "\ufeff" + jsonOrder + "\r\n",
		"utf16.json": "\xff\xfe" + strings.Join(strings.Split(jsonOrder, ""), "\x00") + "\x00",
		"loose.json": strings.NewReplacer(`"sku":"jar"`, `"SKU":" jar"`, ":3,", `:"3",`, "3450", "3450.0").Replace(jsonOrder),
	} {
		if got, err := basket.ReadOrders(writeFile(t, name, text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, want)
		}
	}
}

func TestReadReturnsNoOrdersOnError(t *testing.T) {
	t.Parallel()
	const good = csvHeader + "ann,cup,1,895,visa,DE\n"
	for name, c := range map[string]struct{ text, want string }{
		"latin1.csv":    {good + "zo\xeb,cup,1,895,visa,DE", "save the file as UTF-8"},
		"escape.csv":    {good + "ann,\x1b[2J,1,895,visa,DE", `row 2: line 3, column "sku", value "\x1b[2J"`},
		"thousands.csv": {good + "ann,cup,1.000,895,visa,DE", "ambiguous"},
		"euros.csv":     {good + "ann,cup,1,9.00,visa,DE", "not in cents"},
		"fraction.csv":  {good + "ann,cup,1.5,895,visa,DE", "whole numbers"},
		"overflow.csv":  {good + "ann,cup,1,9223372036854775807,visa,DE", "64 bits"},
		"long.csv":      {good + "ann," + strings.Repeat("x", 5000) + ",1,895,visa,DE", "too long"},
		"two.json":      {jsonOrder + jsonOrder, "something follows the array"},
		"cut.json":      {strings.TrimSuffix(jsonOrder, "]"), "one array"},
		"latin1.json":   {strings.Replace(jsonOrder, "jar", "th\xe9", 1), "save the file as UTF-8"},
		"escape.json":   {strings.Replace(jsonOrder, "jar", `\u001b[2J`, 1), "control character"},
		"twice.json":    {strings.Replace(jsonOrder, "{", `{"Cents":1,`, 1), "twice"},
	} {
		got, err := basket.ReadOrders(writeFile(t, name, c.text))
		if got != nil || err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: got %+v, %v; want %q", name, got, err, c.want)
		}
	}
}
