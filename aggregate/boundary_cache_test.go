package aggregate

import (
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// The key of an entry has the tag's value, which may be personal.
func TestErasureEvictsBoundaryEntriesWithoutAState(t *testing.T) {
	c := newBoundaryCache(stateTypeFor[int]())
	copier, err := c.copier()
	if err != nil {
		t.Fatal(err)
	}
	erased := eventstore.StreamID{Category: "store", ID: "acme/ann@example.com"}
	kept := eventstore.StreamID{Category: "store", ID: "globex/bob@example.com"}
	for _, key := range []eventstore.StreamID{erased, kept} {
		c.put(key, emptyPoint(copier), func() bool { return true })
	}
	c.sweep("store", personal.Erasures{Total: 1, Latest: map[string]uint64{"acme": 1}})
	if keys := c.lru.Keys(); len(keys) != 1 || keys[0] != kept {
		t.Errorf("got the entries %v, want only %v", keys, kept)
	}
}
