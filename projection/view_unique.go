package projection

import (
	"bytes"
	"reflect"

	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/wire"
)

// uniqueValues is the part of a stored row that the application's unique indexes cover.
type uniqueValues struct {
	columns mapping.Columns
	stored  []byte
}

func uniqueValuesOf(columns mapping.Columns, state reflect.Value) *uniqueValues {
	encoded, _, _ := columns.Encode(1, func(int) reflect.Value { return state }) // a write reports the error
	if len(encoded) == 0 {
		return nil
	}
	return &uniqueValues{columns, wire.CopyText(encoded, 1)}
}

// updateUniqueValues records that rows are written. It reports whether one of them gives up a unique value.
func (p *viewPlan) updateUniqueValues(rows []int) (frees bool) {
	for _, i := range rows {
		if before := p.rows[i].unique; before != nil {
			after := uniqueValuesOf(before.columns, p.stateAt(i))
			frees = frees || after == nil || !bytes.Equal(before.stored, after.stored)
			p.rows[i].unique = after
		}
	}
	return frees
}
