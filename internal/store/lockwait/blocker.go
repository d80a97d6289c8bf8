package lockwait

import (
	"sync"
	"time"
)

// BlockerTimer measures how long this process has seen the same blocker. Without pg_read_all_stats, the server does not
// report the age of another role's transaction.
type BlockerTimer struct {
	mu    sync.Mutex
	pid   int
	above int64
	first time.Time
}

// Since returns the time since the first call for this blocker.
func (h *BlockerTimer) Since(pid int, above int64) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pid != pid || h.above != above {
		h.pid, h.above, h.first = pid, above, time.Now()
	}
	return time.Since(h.first)
}
