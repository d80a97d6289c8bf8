package apptest

import (
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Recorder is a fake publisher that counts messages by topic. Publish fails while Down is set.
type Recorder struct {
	Down   atomic.Bool
	mu     sync.Mutex
	topics map[string]int
}

func NewRecorder() *Recorder { return &Recorder{topics: map[string]int{}} }

func (r *Recorder) Publish(topic string, messages ...*message.Message) error {
	if r.Down.Load() {
		return errors.New("connection refused")
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.topics[topic] += len(messages)
	return nil
}

func (*Recorder) Close() error { return nil }

// Want checks the number of messages that were published to each topic.
func (r *Recorder) Want(t *testing.T, topics map[string]int) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(r.topics, topics) {
		t.Errorf("published %v, want %v", r.topics, topics)
	}
}
