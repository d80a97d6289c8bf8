package queue

import (
	"slices"

	"github.com/daybook-go/daybook/internal/store/eventlog"
)

// boundStep is the number of positions that share one text of addSQL. It is below the default size of a table partition.
const boundStep = 1 << 22

// boundAdd returns addSQL with a bound at or below the positions, so that it locks no old table partitions of the outbox.
func (t Table) boundAdd(positions []int64) string {
	if len(positions) == 0 {
		return t.sql(addSQL)
	}
	return eventlog.Bound(t.sql(addSQL), slices.Min(positions)/boundStep*boundStep)
}
