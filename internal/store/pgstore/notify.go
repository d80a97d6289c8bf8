package pgstore

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/worker/logtail"
)

const (
	// notifyInterval is the shortest time between two notifications from one process. The first notification after a pause
	// is sent immediately. NOTIFY takes a global lock at commit, so it is never part of an append's transaction.
	notifyInterval = 5 * time.Millisecond
	// maxHintBytes keeps a payload well below PostgreSQL's limit of 8,000 bytes.
	maxHintBytes = 4000
)

// notifier collects the commits that other processes have not been told of.
type notifier struct {
	id      string // identifies this Store's own notifications
	due     chan struct{}
	failing atomic.Bool

	mu      sync.Mutex
	pending logtail.Hint
}

// Wake tells readers that something was committed. It wakes readers in this process immediately, and those in other
// processes by a notification. Appends call it automatically. Call it after committing a transaction that only used
// outbox.Enqueue or commands.Enqueue.
func (s *Store) Wake() {
	h := logtail.Hint{Unknown: true}
	s.wakeReaders(h)
	s.notifySoon(h)
}

// wakeReaders tells the readers of this process of commits that they have to query.
func (s *Store) wakeReaders(h logtail.Hint) {
	s.wake.Broadcast() // first, so that a follower that the hint wakes queries the head
	s.tail.Announce(h)
}

// expect makes readers look for a position that a waiter has named, unless they know of it.
func (s *Store) expect(position int64) {
	if s.tail.Expect(position) {
		s.wake.Broadcast()
	}
}

// notifySoon asks for a notification to other processes.
func (s *Store) notifySoon(h logtail.Hint) {
	n := &s.notifier
	n.mu.Lock()
	defer n.mu.Unlock()
	n.pending.Merge(h)
	backoff.Wake(n.due)
}

// notifyOthers sends pending notifications until ctx ends.
func (s *Store) notifyOthers(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.notifier.due:
		}
		s.logSending(ctx, s.notifyNow(ctx))
		if !backoff.Sleep(ctx, notifyInterval) {
			return nil
		}
	}
}

func (s *Store) notifyNow(ctx context.Context) error {
	_, err := s.pool.Exec(ctx, s.sql.notify, s.notifier.takePayload())
	return err
}

// logSending logs when notifications begin to fail, and when they work again.
func (s *Store) logSending(ctx context.Context, err error) {
	failing := err != nil
	switch {
	case ctx.Err() != nil || s.notifier.failing.Swap(failing) == failing:
	case failing:
		s.cfg.Logger.Warn("daybook: sending notifications failed; readers in other processes fall back to polling", "error", err)
	default:
		s.cfg.Logger.Info("daybook: sending notifications works again")
	}
}

// takePayload returns the Store's ID, a space, and the pending hint.
func (n *notifier) takePayload() string {
	n.mu.Lock()
	h := n.pending
	n.pending = logtail.Hint{}
	select {
	case <-n.due:
	default:
	}
	n.mu.Unlock()
	text, err := json.Marshal(h)
	if err != nil || len(text) > maxHintBytes {
		text = []byte(`{"unknown":true}`)
	}
	return n.id + " " + string(text)
}

// receiveHint handles a notification on hintChannel.
func (s *Store) receiveHint(payload string) {
	sender, text, _ := strings.Cut(payload, " ")
	if sender == s.notifier.id { // This Store has already woken readers for its own appends.
		return
	}
	var h logtail.Hint
	if json.Unmarshal([]byte(text), &h) != nil {
		h = logtail.Hint{Unknown: true}
	}
	s.wakeReaders(h)
}

const (
	hintChannel = "daybook_{tag}_hint"
	// A notification is only a hint, so its commit does not wait for a WAL flush, which would delay the next append.
	notifySQL = `SELECT set_config('synchronous_commit', 'off', true), pg_notify('` + hintChannel + `', $1)`
)
