// Package basket provides the orders that the checkout example places. It generates them from a seed, or reads them
// from a file.
//
//	orders := basket.GenerateWithSellers(2000, 1)
//	orders, err := basket.ReadOrders("orders.csv") // or .json
//
// # File formats
//
// A CSV file has a header with the columns account, sku, quantity, cents, card and country, in any order. Fields are
// separated by commas, semicolons or tabs. The case of the header, title lines and blank rows are ignored. A JSON file
// is an array of objects with the same field names. Both may be UTF-8, or UTF-16 with a byte order mark.
//
// Each row is a line, and cents is the price of the whole line. Rows with the same value in the optional column order
// form one basket. After its first row, account, card and country may be blank. If order and account are both blank,
// the row continues the basket above it. A JSON object may instead hold its lines in an array named lines or items.
// Lines with the same SKU are merged.
//
// The optional column seller names the seller of a line. A line with a blank seller is the shop's own, whatever the row
// above has. Any other column of a CSV file is ignored, and a warning names it. A JSON file with another field is rejected.
//
// Quantity and cents are whole numbers. 1,250 is rejected as ambiguous, and so is 20.00 in the column cents. An invalid
// row yields a [*RowError] with the cause and a remedy.
package basket
