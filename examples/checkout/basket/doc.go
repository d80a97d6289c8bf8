// Package basket provides the orders that the checkout example places. It generates them from a seed, or reads them
// from a file.
//
//	orders := basket.Generate(2000, 1)
//	orders, err := basket.Read("orders.csv") // or .json
//
// The contents of an order determine its outcome, which [Expect] predicts.
//
// # File formats
//
// A CSV file has a header with the columns account, sku, quantity, cents, card and country, in any order. Fields are
// separated by commas, semicolons or tabs. The case of the header, title lines and blank rows are ignored. A JSON file
// is an array of objects with the same field names. Both may be UTF-8 or UTF-16.
//
// Quantity and cents are whole numbers. 1,250 is rejected as ambiguous, and so is 20.00 in the column cents. An invalid
// row yields a [*RowError] with the cause and a remedy.
package basket
