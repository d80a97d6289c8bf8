package basket

import (
	"math"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/checkout/provider"
	"github.com/daybook-go/daybook/examples/checkout/shipping"
	"github.com/daybook-go/daybook/examples/checkout/stock"
	"github.com/daybook-go/daybook/examples/shared/table"
)

// record is one line of an order in a CSV or JSON file.
type record interface {
	Get(column string) string
	Invalid(column, reason, remedy string) error
}

// values holds the required columns of a record.
type values struct {
	Account, SKU, Card, Country string
	Quantity, Cents             int64
}

// row is a parsed record.
type row struct {
	record
	values
	number      int
	mayContinue bool // the file has an order column, in which a blank may stand for the value above
	continues   bool // the row is a further line of a JSON object
}

// addRecord parses a record and passes it on. See [row] for the flags.
func (f *orderFile) addRecord(r record, mayContinue, continues bool) (err error) {
	for _, column := range columns {
		switch value := strings.TrimSpace(r.Get(column)); {
		case len(value) > table.MaxField:
			return r.Invalid(column, "the field is longer than 64 KiB", "shorten it")
		case strings.ContainsFunc(value, unicode.IsControl):
			return r.Invalid(column, "the field has a control character", "write it as one line of plain text")
		}
	}
	p := values{
		Account: normalize(r.Get("account")),
		SKU:     normalize(r.Get("sku"), SoldOut),
		Card:    normalize(r.Get("card"), provider.CardDeclined, provider.CardSilent),
		Country: normalize(r.Get("country"), shipping.NoCarrier),
	}
	if p.Quantity, err = parseInteger(r, "quantity", f.quantity); err != nil {
		return err
	}
	if p.Cents, err = parseInteger(r, "cents", f.cents); err != nil {
		return err
	}
	if p.SKU != "" && stock.Type.Stream(p.SKU).Validate() != nil {
		return r.Invalid("sku", "the name is too long for a stream ID", "shorten it")
	}
	f.quantity += p.Quantity
	f.cents += p.Cents
	return f.add(row{record: r, values: p, number: f.rows, mayContinue: mayContinue, continues: continues})
}

// normalize trims a field, composes its accents and replaces no-break spaces. Keywords match in any case and width,
// and with a final period.
func normalize(field string, keywords ...string) string {
	field = strings.TrimSpace(strings.ReplaceAll(field, "\u00a0", " "))
	for _, keyword := range keywords {
		if sameText(field, keyword) {
			return keyword
		}
	}
	return strings.Clone(norm.NFC.String(field))
}

// parseInteger reads a whole number, and checks that adding it to total does not overflow. An empty field is zero.
func parseInteger(r record, column string, total int64) (int64, error) {
	if strings.TrimSpace(r.Get(column)) == "" {
		return 0, nil
	}
	n, _ := table.ParseNumber(r.Get(column))
	digits, whole := n.Integer()
	switch {
	case n.Ambiguous:
		return 0, r.Invalid(column, "ambiguous: the mark may be a decimal mark or separate thousands", "write digits only")
	case column == "cents" && len(n.Plain) == len(digits)+len(".00"):
		return 0, r.Invalid(column, "ambiguous: two decimals suggest a price that is not in cents", "write whole numbers of cents, such as 1999 for 19.99")
	case !whole:
		return 0, r.Invalid(column, "quantity and cents must be whole numbers", "write digits only")
	}
	value, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || value > math.MaxInt64-total {
		return 0, r.Invalid(column, "the total of the column does not fit 64 bits", "use a smaller number")
	}
	return value, nil
}
