package basket

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/examples/shared/table"
)

var (
	columns = []string{"account", "sku", "quantity", "cents", "card", "country"}
	// orderColumns are the names of the optional column that groups rows into baskets.
	orderColumns = []string{"order", "order id", "order no", "order no.", "order nr", "order number", "order #", "basket", "basket id"}
)

// ReadOrders reads the orders of a file whose name ends in .csv, .tsv, .txt or .json. It returns all of them or an
// error. Their reviews are approved, and their customers do not cancel. It logs the columns that it ignores.
func ReadOrders(path string) ([]Order, error) { return ReadOrdersWith(path, nil) }

// ReadOrdersWith is like [ReadOrders], but passes the warnings about ignored columns to warn.
func ReadOrdersWith(path string, warn func(warning string)) ([]Order, error) {
	g := &grouper{byLabel: map[string]*group{}}
	f := &orderFile{name: filepath.Base(path), add: g.add, warn: warn}
	if err := f.read(path); err != nil {
		return nil, err
	}
	orders := make([]Order, len(g.groups))
	for i, group := range g.groups {
		merged, err := group.basket.Merged()
		if err != nil {
			return nil, &RowError{File: f.name, Row: group.row, Err: err}
		}
		orders[i].Basket = merged
	}
	return orders, nil
}

// orderFile passes the rows of one file to add.
type orderFile struct {
	name string
	add  func(row) error
	warn func(string)

	rows            int   // read so far, including the current one
	quantity, cents int64 // column totals, to detect overflow
}

func (f *orderFile) read(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close() // read-only, so Close cannot lose data
	switch strings.ToLower(filepath.Ext(path)) {
	case ".csv", ".tsv", ".txt": // Excel names tab-separated files .txt
		err = f.readTable(file)
	case ".json":
		err = f.readJSON(file)
	default:
		err = f.fileError(errors.New("the name does not end in .csv, .tsv, .txt or .json: save it as CSV or rename the file"))
	}
	if err == nil && f.rows == 0 {
		return f.fileError(errors.New("the file has no orders"))
	}
	return err
}

func (f *orderFile) fileError(err error) error { return fmt.Errorf("basket: %s: %w", f.name, err) }

func (f *orderFile) rowError(err error) error { return &RowError{File: f.name, Row: f.rows, Err: err} }

func (f *orderFile) readTable(r io.Reader) error {
	rows, err := table.Open(r, table.Format{
		Required: columns, Optional: append([]string{sellerColumn}, orderColumns...),
		Remedy: "a header must name the columns " + strings.Join(columns, ", "), Warn: f.warn,
	})
	if err != nil {
		return f.fileError(err)
	}
	for {
		row, err := rows.Read()
		if err == io.EOF {
			return nil
		}
		f.rows++
		if err == nil {
			err = f.addRecord(row, slices.ContainsFunc(orderColumns, row.Has), false)
		}
		if err != nil {
			return f.rowError(err)
		}
	}
}
