package postgres

import (
	"math"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/eventrows"
	"github.com/daybook-go/daybook/internal/pg/pagesize"
)

// eventPage is the result of one query for events.
type eventPage struct {
	events []eventstore.RecordedEvent
	bytes  int // of payloads and headers, exactly as the query counted them
}

// full reports whether the page has reached one of its limits, so that more events may follow.
func (p eventPage) full(limit, maxBytes int) bool {
	return len(p.events) >= limit || p.bytes >= maxBytes
}

// upTo returns the page of a query that covered the log up to through. A full page is complete only up to its last event.
func (p eventPage) upTo(through int64, limit, maxBytes int) eventstore.Page {
	if p.full(limit, maxBytes) {
		return eventstore.Page{Events: p.events, Through: p.events[len(p.events)-1].Position}
	}
	return eventstore.Page{Events: p.events, Through: eventstore.PositionAt(through)}
}

// byteLimit converts a PageBytes field to a limit. Zero means no limit.
func byteLimit(pageBytes int) int {
	if pageBytes == 0 {
		return math.MaxInt
	}
	return pageBytes
}

func collectPage(rows pgx.Rows, sizeHint int) (eventPage, error) {
	events, bytes, err := eventrows.Collect(rows, sizeHint)
	return eventPage{events, bytes}, err
}

// limitBytes adds a byte limit to a query for eventrows.Columns; see [pagesize.SQL].
func limitBytes[L int | string](order string, limit L, query string) string {
	return pagesize.SQL(eventrows.Columns, query, order, pagesize.EventSize, limit)
}
