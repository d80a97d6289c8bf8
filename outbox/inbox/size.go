package inbox

import "github.com/daybook-go/daybook/internal/pg/pagesize"

func (it *item) size() int { return pagesize.Of(&it.RecordedEvent) }

// earlyBytes is the size of the messages that wait in memory for their predecessors, duplicates included.
func (d *feed) earlyBytes() (size int) {
	for _, partition := range d.early {
		for _, it := range partition {
			size += it.size() * max(len(it.deliveries), 1)
		}
	}
	return size
}
