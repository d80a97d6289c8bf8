package table

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
)

// warnOfHeader names the columns that are not read. A misspelt optional column would otherwise change the result unnoticed.
func (r *Reader) warnOfHeader(f Format) {
	read := slices.Collect(maps.Values(r.columns))
	var ignored []string
	for i, name := range r.header {
		switch {
		case slices.Contains(read, i):
		case hasText(name):
			ignored = append(ignored, `"`+Show(strings.TrimSpace(name))+`"`)
		default:
			r.unnamed = append(r.unnamed, i)
		}
	}
	if len(ignored) > 0 {
		r.warnf("line %d: these columns are ignored: %s; only these are read: %s",
			r.line(0), strings.Join(ignored, ", "), strings.Join(slices.Concat(f.Required, f.Optional), ", "))
	}
}

// warnOfUnnamed reports a column without a name at its first value, because spreadsheets add empty columns.
func (r *Reader) warnOfUnnamed(fields []string) {
	r.unnamed = slices.DeleteFunc(r.unnamed, func(i int) bool {
		if !hasText(fields[i]) {
			return false
		}
		r.warnf("line %d: column %d has a value but no name, and is ignored: name it in the header", r.line(i), i+1)
		return true
	})
}

func (r *Reader) warnf(format string, args ...any) {
	if warning := fmt.Sprintf(format, args...); r.warn != nil {
		r.warn(warning)
	} else {
		slog.Warn("table: " + warning)
	}
}
