package table

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Format describes the expected table.
type Format struct {
	// Required and Optional name the columns to read. Other columns are ignored, and named in a warning.
	Required, Optional []string
	// Remedy tells the user how to get a file with the right header.
	Remedy string
	// Warn receives the warnings about ignored columns. By default they go to [slog.Default].
	Warn func(warning string)
}

// Reader reads the rows below the header.
type Reader struct {
	text    *Text
	limiter *sizeLimiter
	csv     *csv.Reader
	header  []string
	columns map[string]int
	warn    func(string)
	unnamed []int // the columns without a name that have had no value so far
}

// Open reads src up to the end of the header.
func Open(src io.Reader, f Format) (*Reader, error) {
	text, err := Decode(src)
	if err != nil {
		return nil, err
	}
	start, err := io.ReadAll(io.LimitReader(text, headerWindow))
	if err != nil {
		return nil, err
	}
	offset, separator := findHeader(start, f.Required)
	title := start[:offset]
	// Replace the title with empty lines, so that line numbers match the file.
	blank := bytes.Repeat([]byte("\n"), bytes.Count(title, []byte("\n")))
	r := &Reader{text: text, columns: make(map[string]int), warn: f.Warn}
	rows := io.MultiReader(bytes.NewReader(blank), bytes.NewReader(start[offset:]), text)
	r.limiter = newSizeLimiter(&paddingTrimmer{src: rows, separator: separator}, separator)
	r.csv = csv.NewReader(r.limiter)
	r.csv.Comma, r.csv.FieldsPerRecord = rune(separator), -1
	if err := r.readHeader(f); err != nil {
		return nil, err
	}
	if err := checkTitle(title, separator, len(f.Required)); err != nil {
		return nil, err
	}
	r.warnOfHeader(f)
	return r, nil
}

func (r *Reader) readHeader(f Format) error {
	header, err := r.readRecord()
	if err == io.EOF {
		return &Error{Line: 1, Reason: "the file is empty", Remedy: f.Remedy}
	}
	if err != nil {
		return err
	}
	r.header = header
	for i, column := range slices.Concat(f.Required, f.Optional) {
		switch at := matchingFields(header, column); {
		case len(at) == 1:
			r.columns[column] = at[0]
		case len(at) > 1:
			return &Error{Line: r.line(0), Column: column, Reason: "the header has this column twice", Remedy: "rename or remove one of them"}
		case i < len(f.Required):
			return &Error{Line: r.line(0), Column: column, Reason: "the header has no such column", Remedy: f.Remedy}
		}
	}
	return nil
}

// Separator returns the byte between fields.
func (r *Reader) Separator() byte { return r.limiter.separator }

// Row is one data row. It stays valid after later reads.
type Row struct {
	// Line is the line on which the row begins.
	Line int
	// Size is the length of the row in bytes, without quotes.
	Size int
	// Quoted reports whether the first field is in quotes.
	Quoted bool
	cells  map[string]cell
}

type cell struct {
	value string
	line  int
}

// Has reports whether the table has an optional column.
func (r Row) Has(column string) bool { return r.cells[column].line > 0 }

// Get returns the field of a column, without the white space around it.
func (r Row) Get(column string) string { return strings.TrimSpace(r.Raw(column)) }

// Raw returns the field of a column with its white space.
func (r Row) Raw(column string) string { return r.cells[column].value }

// Invalid returns an [*Error] about the field of a column.
func (r Row) Invalid(column, reason, remedy string) error {
	return &Error{Line: r.cells[column].line, Column: column, Value: Show(r.Get(column)), Reason: reason, Remedy: remedy}
}

// Read returns the next row, or an unwrapped io.EOF after the last. It must not be called again after an error.
func (r *Reader) Read() (Row, error) {
	fields, err := r.readRecord()
	if err != nil {
		return Row{}, err
	}
	if len(fields) != len(r.header) {
		return Row{}, r.fieldCountError(len(fields))
	}
	r.warnOfUnnamed(fields)
	row := Row{Line: r.line(0), cells: make(map[string]cell, len(r.columns))}
	for _, field := range fields {
		row.Size += len(field) + 1
	}
	if len(fields) > 1 {
		_, second := r.csv.FieldPos(1)
		row.Quoted = second > len(fields[0])+2
	}
	for column, i := range r.columns {
		row.cells[column] = cell{fields[i], r.line(i)}
	}
	return row, nil
}

// readRecord returns the next record that is not blank. Ignored columns are checked too: invalid text means a damaged file.
func (r *Reader) readRecord() ([]string, error) {
	for {
		fields, err := r.csv.Read()
		if err != nil {
			return nil, r.translate(err)
		}
		for i, field := range fields {
			if reason, remedy := r.text.Check(field); reason != "" {
				return nil, &Error{Line: r.line(i), Column: r.columnName(i), Value: Show(field), Reason: reason, Remedy: remedy}
			}
		}
		if slices.ContainsFunc(fields, hasText) {
			return fields, nil
		}
	}
}

func (r *Reader) fieldCountError(have int) error {
	e := &Error{
		Line:   r.line(0),
		Reason: fmt.Sprintf("wrong number of fields: the row has %d fields and the header %d", have, len(r.header)),
		Remedy: fmt.Sprintf("give the row as many fields as the header, and put a field that contains %q in quotes", r.csv.Comma),
	}
	if _, err := r.readRecord(); err == io.EOF && have < len(r.header) {
		e.Remedy = "the file seems cut off in its last row, or has a footer: complete or remove that row"
	}
	return e
}

// translate turns an error of the CSV parser or the size limiter into an *Error. It returns other errors unchanged.
func (r *Reader) translate(err error) error {
	const shorten = "shorten it, or look for a missing quote"
	g := r.limiter
	inField := func(reason, remedy string) error {
		return &Error{Line: g.fieldLine, Column: r.columnName(g.field), Value: Show(string(g.head)), Reason: reason, Remedy: remedy}
	}
	var parse *csv.ParseError
	switch {
	case g.srcErr != nil && errors.Is(err, g.srcErr):
		return err
	// The limits exceed the parser's read-ahead, so the parser's error concerns the row that the limiter cut off.
	case g.exceeded == "row":
		return &Error{Line: g.line, Reason: fmt.Sprintf("the row is longer than %d KiB", MaxRow>>10), Remedy: shorten}
	case g.exceeded == "field":
		return inField(fmt.Sprintf("the field is longer than %d KiB", MaxField>>10), shorten)
	case !errors.As(err, &parse):
		return err
	case errors.Is(parse.Err, csv.ErrQuote) && g.eof && g.quoted && parse.Line >= g.lastLine():
		return inField("the file ends inside a quoted field", "the file seems cut off, or a quote is missing: export it again")
	}
	return &Error{
		Line:   parse.Line,
		Reason: fmt.Sprintf("a quote stands in the wrong place (byte %d of the line)", parse.Column),
		Remedy: "put the whole field in quotes and double the quotes inside it",
	}
}

func (r *Reader) line(field int) int {
	line, _ := r.csv.FieldPos(field)
	return line
}

func (r *Reader) columnName(i int) string {
	if i < len(r.header) {
		return Show(r.header[i])
	}
	return ""
}
