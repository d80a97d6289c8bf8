package main

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/govalues/decimal"
	"golang.org/x/text/unicode/norm"

	"github.com/daybook-go/daybook/examples/shared/table"
)

const (
	idColumn       = "ocel:eid"
	activityColumn = "ocel:activity"
	timeColumn     = "ocel:timestamp"
	priceColumn    = "price"

	maxRows  = 1_000_000 // a file is sorted in memory
	maxItems = 150       // per row, so that a batch fits into one append
)

// kind is an object type of the order log.
type kind string

const (
	orderKind   kind = "order"
	itemKind    kind = "item"
	packageKind kind = "package"
)

func (k kind) column() string { return "ocel:type:" + string(k) + "s" }

// targets holds the kind of object that each activity addresses.
var targets = map[Activity]kind{
	placeOrder: orderKind, confirmOrder: orderKind, remindPayment: orderKind, payOrder: orderKind,
	markOutOfStock: itemKind, reorderItem: itemKind, pickItem: itemKind,
	createPackage: packageKind, sendPackage: packageKind, failDelivery: packageKind, deliverPackage: packageKind,
}

// readLog returns the rows of an order log, sorted by time. Rows with the same time keep their order. warn is told
// of ignored columns.
func readLog(src io.Reader, warn func(string)) ([]command, error) {
	columns := []string{idColumn, activityColumn, timeColumn, itemKind.column(), orderKind.column(), packageKind.column(), priceColumn}
	rows, err := table.Open(src, table.Format{Required: columns, Remedy: "export CSV with the columns " + strings.Join(columns, ", "), Warn: warn})
	if err != nil {
		return nil, err
	}
	var commands []command
	byID := map[string]int{}
	for {
		row, err := rows.Read()
		switch {
		case err == io.EOF:
			slices.SortStableFunc(commands, func(a, b command) int { return a.At.Compare(b.At) })
			return commands, nil
		case err != nil:
			return nil, err
		case len(commands) == maxRows:
			return nil, &table.Error{Line: row.Line, Reason: fmt.Sprintf("more than %d rows", maxRows), Remedy: "split the file by time"}
		}
		c, err := parseRow(row)
		if err != nil {
			return nil, err
		}
		if i, ok := byID[c.ID]; ok && commands[i].Digest != c.Digest {
			return nil, row.Invalid(idColumn, fmt.Sprintf("line %d has the same ID", commands[i].line), "give each event its own ID")
		}
		byID[c.ID] = len(commands)
		commands = append(commands, c)
	}
}

// parseRow reads only the columns that the row's activity needs.
func parseRow(row table.Row) (c command, err error) {
	c.line = row.Line
	if c.ID, err = parseID(row, idColumn); err != nil {
		return c, err
	}
	c.Activity = Activity(strings.ToLower(strings.Join(strings.Fields(row.Get(activityColumn)), " ")))
	kind, ok := targets[c.Activity]
	if !ok {
		return c, row.Invalid(activityColumn, "unknown activity", fmt.Sprintf("use one of %q", slices.Sorted(maps.Keys(targets))))
	}
	if c.At, err = parseTime(row); err != nil {
		return c, err
	}
	if c.target, err = parseID(row, kind.column()); err != nil {
		return c, err
	}
	if c.Activity == placeOrder || c.Activity == createPackage {
		if c.items, err = parseIDs(row, itemKind.column(), maxItems); err != nil {
			return c, err
		}
	}
	if c.Activity == placeOrder {
		if c.price, err = parsePrice(row); err != nil {
			return c, err
		}
	}
	// Hashing parsed values recognizes a file that a spreadsheet has saved again.
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %d %q %q %s", c.ID, c.Activity, c.At.UnixMicro(), c.target, c.items, c.price))
	c.Digest = fmt.Sprintf("%x", sum[:16])
	return c, nil
}

var (
	validID   = regexp.MustCompile(`^[\pL\pN_.:/#-]+$`)
	missingID = regexp.MustCompile(`^(?i:nan|none|null|#?n/?a|-)$`)
	// wholeNumber matches 17.0 and 17,0, which data frames write for the ID 17.
	wholeNumber = regexp.MustCompile(`^(\d+)[.,]00?$`)
)

func parseID(row table.Row, column string) (string, error) {
	ids, err := parseIDs(row, column, 1)
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// parseIDs reads a single ID or a list such as ['a','b']. The result is sorted and not empty.
func parseIDs(row table.Row, column string, limit int) ([]string, error) {
	field := norm.NFC.String(row.Get(column)) // both ways to write an accent name the same object
	// A spreadsheet may write the ID 880001 as 8.80001E+05. A shorter mantissa may be rounded, and would merge IDs.
	if mantissa, _, ok := strings.Cut(field, "E+"); ok {
		n, _ := table.ParseNumber(field)
		if id, whole := n.Integer(); whole && len(id) <= max(1, len(mantissa)-1) {
			field = id
		}
	}
	ids := []string{wholeNumber.ReplaceAllString(field, "$1")}
	if strings.HasPrefix(field, "[") && strings.HasSuffix(field, "]") {
		ids = strings.Split(field[1:len(field)-1], ",")
	}
	if len(ids) > limit {
		return nil, row.Invalid(column, fmt.Sprintf("%d IDs, but the limit is %d", len(ids), limit), "split the event into several rows")
	}
	for i, id := range ids {
		ids[i] = strings.Trim(strings.TrimSpace(id), `'"`)
		if len(ids[i]) > 100 || !validID.MatchString(ids[i]) || missingID.MatchString(ids[i]) {
			return nil, row.Invalid(column, "missing or invalid ID", "write 17 or a list such as ['17','18']; an ID has up to 100 bytes of letters, digits and _.:/#-")
		}
		if slices.Contains(ids[:i], ids[i]) {
			return nil, row.Invalid(column, ids[i]+" is listed twice", "list each ID once")
		}
	}
	slices.Sort(ids)
	return ids, nil
}

// parseTime reads ISO 8601. A time without a zone is UTC.
func parseTime(row table.Row) (time.Time, error) {
	field := strings.ToUpper(row.Get(timeColumn))
	for _, layout := range []string{time.DateTime, "2006-01-02T15:04:05"} {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " UTC", ""} {
			if t, err := time.Parse(layout+zone, field); err == nil {
				return t.UTC(), nil
			}
		}
	}
	return time.Time{}, row.Invalid(timeColumn, "not an ISO 8601 timestamp", "write it as 2025-03-31 14:05:00Z")
}

func parsePrice(row table.Row) (decimal.Decimal, error) {
	number, ok := table.ParseNumber(row.Get(priceColumn))
	price, err := decimal.Parse(number.Plain)
	price = price.Trim(2).Pad(2)
	switch {
	case number.Ambiguous:
		return price, row.Invalid(priceColumn, "the separator could mark decimals or thousands", "write two decimals, as in 1250.00")
	case !ok || err != nil || price.IsNeg() || price.Scale() != 2 || price.Prec() > 11:
		return price, row.Invalid(priceColumn, "not a price", "write a number from 0 to 999999999.99 with at most two decimals, and no currency")
	}
	return price, nil
}
