package basket

import "fmt"

// SoldOut is an item that the warehouse never receives.
const SoldOut = "sold-out"

// items lists the products and their unit prices.
var items = []struct {
	sku   string
	cents int64
}{
	{"kettle", 4500}, {"teapot", 3250}, {"cup", 895}, {"saucer", 495}, {"spoon", 299}, {"strainer", 649},
	{"tray", 1990}, {"towel", 720}, {"jar", 1150}, {"scales", 5999}, {"honey", 785}, {"lamp", 8940},
	{"mug", 1090}, {"bowl", 1240}, {"plate", 1380}, {"fork", 349}, {"knife", 579}, {"whisk", 860},
	{"apron", 2190}, {"caddy", 1675}, {"timer", 1425}, {"napkin", 260}, {"coaster", 215}, {"sugar", 189},
}

var countries = []string{"DE", "FR", "PL", "DK", "NL", "AT"}

// ID returns the ID of the order with a zero-based index in a run. The first order of run 3 is "3-0001".
func ID(run int64, index int) string { return fmt.Sprintf("%d-%04d", run, index+1) }

// RowError reports an invalid row of an order file.
type RowError struct {
	File string
	Row  int // from 1; a header does not count, and in JSON each element of the outer array is a row
	Err  error
}

func (e *RowError) Error() string { return fmt.Sprintf("basket: %s: row %d: %v", e.File, e.Row, e.Err) }

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }
