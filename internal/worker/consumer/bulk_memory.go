package consumer

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/metrics"
	"strconv"
	"strings"
	"sync"
)

const (
	// BulkMemory is the most that the [Bulk] values of a pool hold together. The garbage collector lets the heap grow to
	// twice that.
	BulkMemory = 160 << 20
	// scarceBulkMemory replaces it while the process uses more than half of its limit.
	scarceBulkMemory = 32 << 20
)

type bulkBudgetKey struct{}

// bulkBudget divides memory between the [Bulk] values of a pool. It is safe for concurrent use.
type bulkBudget struct {
	mu           sync.Mutex
	shares, used int64
	groupLimit   int64 // of the process's control group, as of the first share
}

// bulkShare is the part of a [bulkBudget] that one [Bulk] uses.
type bulkShare struct {
	budget *bulkBudget
	size   int64
}

func (b *bulkBudget) join() *bulkShare {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.groupLimit == 0 {
		b.groupLimit = controlGroupLimit(os.DirFS("/"))
	}
	b.shares++
	return &bulkShare{budget: b}
}

func (s *bulkShare) leave() {
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.shares--
	b.used -= s.size
}

// resize records the size of the Bulk, and reports whether it must be written. Once the budget is used up, that is true
// of those that have at least an equal share, so that a large or stalled one does not make the others write each batch.
func (s *bulkShare) resize(size int) (full bool) {
	heap := []metrics.Sample{{Name: "/gc/gomemlimit:bytes"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(heap)
	b := s.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used += int64(size) - s.size
	s.size = int64(size)
	allowed := allowedBulkMemory(min(b.groupLimit, int64(heap[0].Value.Uint64())), int64(heap[1].Value.Uint64()))
	return b.used >= allowed && s.size >= allowed/b.shares
}

// allowedBulkMemory returns the budget in a process with a memory limit and a live heap. The heap accounts for the
// application's own data, and for the budgets of other pools.
func allowedBulkMemory(limit, live int64) int64 {
	if live > limit/2 {
		return min(scarceBulkMemory, limit/4)
	}
	return min(BulkMemory, limit/4)
}

// controlGroupLimit returns the lowest memory limit of the process's control group and its parents, as a container or a
// service manager sets it on Linux. Without one, it returns the largest number.
func controlGroupLimit(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // other systems lack the file
	for line := range strings.Lines(string(groups)) {
		_, line, _ = strings.Cut(strings.TrimSpace(line), ":")
		controller, group, _ := strings.Cut(line, ":")
		file, limits := map[string]string{"": "memory.max", "memory": "memory.limit_in_bytes"}[controller] // versions 2 and 1
		for group = path.Join("/", group); limits; group = path.Dir(group) {
			text, _ := fs.ReadFile(root, path.Join("sys/fs/cgroup", controller, group, file)) // a container sees only its own group
			if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 {
				limit = min(limit, n)
			}
			limits = group != "/"
		}
	}
	return limit
}
