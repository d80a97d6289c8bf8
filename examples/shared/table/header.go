package table

import (
	"bytes"
	"encoding/csv"
	"slices"
	"strings"
	"unicode"
)

const (
	headerWindow  = 16 << 10 // bytes searched for the header
	maxTitleLines = 50
)

// findHeader returns the offset and separator of the first line that names the most columns.
func findHeader(start []byte, columns []string) (offset int, separator byte) {
	separator = ','
	best, at, tried := 0, 0, 0
	for line := range bytes.Lines(start) {
		if len(bytes.TrimSpace(line)) > 0 {
			for _, candidate := range []byte(",;\t") {
				fields, found := firstRecord(start[at:], candidate), 0
				for _, column := range columns {
					found += min(1, len(matchingFields(fields, column)))
				}
				if found > best {
					best, offset, separator = found, at, candidate
				}
			}
			if tried++; best == len(columns) || tried > maxTitleLines {
				break
			}
		}
		at += len(line)
	}
	return offset, separator
}

func firstRecord(text []byte, separator byte) []string {
	r := csv.NewReader(&paddingTrimmer{src: bytes.NewReader(text), separator: separator})
	r.Comma = rune(separator)
	fields, _ := r.Read() // a title need not be valid CSV
	return fields
}

// checkTitle rejects data rows above the header, which can result from sorting a whole sheet. A line counts as data if
// it contains a number and has values for more than half of the columns.
func checkTitle(title []byte, separator byte, columns int) error {
	for i, line := range bytes.Split(title, []byte("\n")) {
		fields := firstRecord(line, separator)
		if len(fields) < columns {
			continue
		}
		values := slices.DeleteFunc(fields, func(s string) bool { return !hasText(s) })
		if 2*len(values) > columns && slices.ContainsFunc(values, func(s string) bool { _, ok := ParseNumber(s); return ok }) {
			return &Error{Line: i + 1, Value: Show(string(line)), Reason: "a data row is above the header", Remedy: "move the header above all data"}
		}
	}
	return nil
}

// matchingFields returns the indexes of the header fields that name a column. Exact matches take precedence.
func matchingFields(header []string, column string) []int {
	var exact, folded []int
	for i, name := range header {
		if name == column {
			exact = append(exact, i)
		} else if FoldName(name) == FoldName(column) {
			folded = append(folded, i)
		}
	}
	if exact != nil {
		return exact
	}
	return folded
}

// FoldName returns a column name in lower case, without spaces, hyphens and underscores.
func FoldName(name string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r == '-' || r == '_' {
			return -1
		}
		return unicode.ToLower(r)
	}, name)
}

func hasText(field string) bool { return strings.TrimSpace(field) != "" }
