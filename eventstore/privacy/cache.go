package privacy

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// batchSize is the number of keys that one statement prefetches, rewraps or invalidates.
const batchSize = 1000

// cache holds unwrapped keys. They may be used for keyring.Lease after the last check for erasures began.
type cache struct {
	mu      sync.Mutex
	keys    *simplelru.LRU[string, personal.Key]
	checked time.Time
	version version

	// Subjects that were announced together form a batch. A miss loads its whole batch.
	batches  *simplelru.LRU[string, *[]string]
	filling  *[]string
	maxBatch int
}

// version changes whenever cached keys are invalidated.
type version struct {
	erasures uint64
	server   string
}

func newCache(size int) *cache {
	c := &cache{filling: new([]string), maxBatch: min(batchSize, size/4+1)}
	c.keys, _ = simplelru.NewLRU[string, personal.Key](size, nil) // size is positive
	c.batches, _ = simplelru.NewLRU[string, *[]string](max(size, 100*batchSize), nil)
	return c
}

func (c *cache) leased() bool { return time.Since(c.checked) < keyring.Lease }

func (c *cache) state() (v version, leased bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.version, c.leased()
}

func (c *cache) get(subject []byte) (personal.Key, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.leased() {
		return nil, false
	}
	return c.keys.Get(string(subject))
}

// add caches keys whose load began at version v. It reports false if they may have been invalidated since.
func (c *cache) add(v version, keys map[string]personal.Key) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if v != c.version {
		return false
	}
	for subject, key := range keys {
		c.keys.Add(subject, key)
		c.batches.Remove(subject)
	}
	return true
}

// renew applies the result of a check that began at the given time.
func (c *cache) renew(began time.Time, changes keyring.Changes) {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := version{changes.Erasures, changes.Server}
	if next != (version{c.version.erasures + uint64(len(changes.Forgotten)), c.version.server}) {
		c.keys.Purge()
	}
	for _, subject := range changes.Forgotten {
		c.keys.Remove(subject)
	}
	c.checked, c.version = began, next
}

// Expect implements personal.Source.
func (c *cache) Expect(subject []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	name := string(subject)
	if _, cached := c.keys.Get(name); cached || c.batches.Contains(name) || personal.CheckSubject(name) != nil {
		return
	}
	if len(*c.filling) >= c.maxBatch {
		c.filling = new([]string)
	}
	*c.filling = append(*c.filling, name)
	c.batches.Add(name, c.filling)
}

// batchOf returns subject and the uncached subjects that were announced with it.
func (c *cache) batchOf(subject string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	subjects := []string{subject}
	if batch, ok := c.batches.Peek(subject); ok {
		if batch == c.filling {
			c.filling = new([]string)
		}
		for _, other := range *batch {
			if other != subject && !c.keys.Contains(other) {
				subjects = append(subjects, other)
			}
		}
	}
	return subjects
}
