package groupcommit

import (
	"time"

	"github.com/daybook-go/daybook/internal/command/chain"
)

// Reserve keeps the place of an item that takes time to prepare, so that later calls can follow it meanwhile. Pass the
// item to [Queue.Follow], and call release in any case. release reports whether the place was given up without its item.
// That also happens after stallTimeout. The link's fate has then failed.
func (q *Queue[T]) Reserve(link *chain.Link) (release func() (unused bool)) {
	c := &call[T]{link: link, reserved: true, done: make(chan struct{})}
	q.mu.Lock()
	q.makeMaps()
	q.linked[link.Fate] = c
	q.place(c)
	q.mu.Unlock()
	if !link.Fate.Failed() {
		link.Queued()
	}
	giveUp := func() bool {
		q.mu.Lock()
		defer q.mu.Unlock()
		if c.reserved && q.linked[link.Fate] == c {
			q.withdraw(c)
		}
		return c.reserved
	}
	stalled := time.AfterFunc(stallTimeout, func() { giveUp() })
	return func() bool {
		stalled.Stop()
		return giveUp()
	}
}
