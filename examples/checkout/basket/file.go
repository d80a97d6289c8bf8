package basket

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/daybook-go/daybook/examples/checkout/order"
	"github.com/daybook-go/daybook/examples/internal/table"
)

var columns = []string{"account", "sku", "quantity", "cents", "card", "country"}

// Read reads the orders of a file whose name ends in .csv, .tsv, .txt or .json. It returns all of them or an error.
func Read(path string) ([]order.Place, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() // read-only, so Close cannot lose data
	f := &orderFile{name: filepath.Base(path)}
	switch strings.ToLower(filepath.Ext(path)) {
	case ".csv", ".tsv", ".txt": // Excel names tab-separated files .txt
		err = f.readTable(file)
	case ".json":
		err = f.readJSON(file)
	default:
		err = f.fileError(errors.New("the name does not end in .csv, .tsv, .txt or .json: save it as CSV or rename the file"))
	}
	if err != nil {
		return nil, err
	}
	if len(f.orders) == 0 {
		return nil, f.fileError(errors.New("the file has no orders"))
	}
	return f.orders, nil
}

// orderFile collects the orders of one file.
type orderFile struct {
	name            string
	orders          []order.Place
	quantity, cents int64 // column totals, to detect overflow
}

func (f *orderFile) fileError(err error) error { return fmt.Errorf("basket: %s: %w", f.name, err) }

func (f *orderFile) rowError(err error) error {
	return &RowError{File: f.name, Row: len(f.orders) + 1, Err: err}
}

func (f *orderFile) readTable(r io.Reader) error {
	rows, err := table.Open(r, table.Format{Required: columns, Remedy: "a header must name the columns " + strings.Join(columns, ", ")})
	if err != nil {
		return f.fileError(err)
	}
	for {
		row, err := rows.Read()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = f.add(row)
		}
		if err != nil {
			return f.rowError(err)
		}
	}
}
