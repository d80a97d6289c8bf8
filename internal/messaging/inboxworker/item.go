package inboxworker

import (
	"cmp"
	"slices"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/outbox"
)

// item is a message or marker that the feed has to route. It comes from the broker or from a gap row.
type item struct {
	outbox.Received
	deliveries []delivery // the broker's copies to acknowledge; empty for a gap row
	since      time.Time  // when it arrived
	overdue    bool       // it has stopped waiting for its skip marker
	recent     bool       // it can start its partition; see AtHead
}

// arrival returns the input for [Judge]. If a redriven message's skip marker is overdue, the message is treated as an
// ordinary one. An overdue discard marker is treated as a head message.
func (it *item) arrival() Arrival {
	a := Arrival{
		Position: it.Position, Previous: it.Previous, Head: it.Kind == outbox.KindHead, Skip: it.Kind == outbox.KindSkip, Redriven: it.Redriven,
	}
	if it.overdue && it.Redriven {
		a.Head, a.Skip, a.Redriven = a.Skip, false, false
	}
	return a
}

// rank orders items at the same position: markers first, then messages, then head messages.
func (it *item) rank() int {
	switch {
	case it.Kind == outbox.KindHead:
		return 4
	case it.Kind == outbox.KindSkip && it.Redriven:
		return 1
	case it.Kind == outbox.KindSkip:
		return 0
	case it.Redriven:
		return 3
	}
	return 2
}

func compareItems(a, b *item) int {
	return cmp.Or(a.Position.Compare(b.Position), cmp.Compare(a.rank(), b.rank()))
}

// earlyBuffer holds the messages of one partition that arrived before their predecessors, in position order.
type earlyBuffer []*item

// add inserts an item. A duplicate is merged into the existing item, so that both are acknowledged together.
func (buf *earlyBuffer) add(it *item) {
	at, found := slices.BinarySearchFunc(*buf, it, compareItems)
	if found {
		(*buf)[at].deliveries = append((*buf)[at].deliveries, it.deliveries...)
		return
	}
	*buf = slices.Insert(*buf, at, it)
}

// popReady removes and returns the first item if its predecessor is at or before read. Otherwise it returns nil.
func (buf *earlyBuffer) popReady(read eventstore.Position) *item {
	if len(*buf) == 0 || (*buf)[0].Previous.After(read) {
		return nil
	}
	first := (*buf)[0]
	*buf = slices.Delete(*buf, 0, 1)
	return first
}

// oldest returns the earliest arrival time in the buffer.
func (buf earlyBuffer) oldest() (since time.Time) {
	for _, it := range buf {
		since = backoff.Earliest(since, it.since)
	}
	return since
}
