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

// cache holds unwrapped subject keys. They are valid for keyring.Lease, counted from the start of the last check for
// erasures.
type cache struct {
	mu        sync.Mutex
	keys      *simplelru.LRU[string, personal.Key]
	checkedAt time.Time
	version   version

	// Subjects that are passed to Expect together form a batch. A cache miss loads the subject's whole batch.
	batches   *simplelru.LRU[string, *[]string]
	openBatch *[]string
	maxBatch  int
}

// version identifies the state of the cache. It changes whenever cached keys are invalidated.
type version struct {
	erasures uint64
	server   string
}

func newCache(size int) *cache {
	c := &cache{openBatch: new([]string), maxBatch: min(batchSize, size/4+1)}
	c.keys, _ = simplelru.NewLRU[string, personal.Key](size, nil) // size is positive
	c.batches, _ = simplelru.NewLRU[string, *[]string](max(size, 100*batchSize), nil)
	return c
}

func (c *cache) leased() bool { return time.Since(c.checkedAt) < keyring.Lease }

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

// renew applies the result of an erasure check that started at began. It drops the keys of forgotten subjects, or all
// keys if the server changed or the list of erasures is incomplete.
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
	c.checkedAt, c.version = began, next
}

// Expect adds a subject whose key is not cached to the open batch; see personal.Source.
func (c *cache) Expect(subject []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	name := string(subject)
	if _, cached := c.keys.Get(name); cached || c.batches.Contains(name) || personal.CheckSubject(name) != nil {
		return
	}
	if len(*c.openBatch) >= c.maxBatch {
		c.openBatch = new([]string)
	}
	*c.openBatch = append(*c.openBatch, name)
	c.batches.Add(name, c.openBatch)
}

// batchOf returns subject and the uncached subjects of its batch.
func (c *cache) batchOf(subject string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	subjects := []string{subject}
	if batch, ok := c.batches.Peek(subject); ok {
		if batch == c.openBatch {
			c.openBatch = new([]string)
		}
		for _, other := range *batch {
			if other != subject && !c.keys.Contains(other) {
				subjects = append(subjects, other)
			}
		}
	}
	return subjects
}
