package inbox

import "github.com/daybook-go/daybook/internal/pg/pagesize"

func (it *item) size() int { return pagesize.Of(&it.RecordedEvent) }

// earlyBytes returns the size of the buffered early messages, including duplicates.
func (f *feed) earlyBytes() (size int) {
	for _, partition := range f.early {
		for _, it := range partition {
			size += it.size() * max(len(it.deliveries), 1)
		}
	}
	return size
}
