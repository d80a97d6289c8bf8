package delivery

import (
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/semaphore"

	"github.com/daybook-go/daybook/internal/worker/headroom"
)

const (
	// laneBytes is the payload size for which a message takes one more slot of a limitedPublisher.
	laneBytes = 16 << 10
	// grownLanes gives each partition of a default store its own lane.
	grownLanes = 64
)

// limitedPublisher limits the number of concurrent calls of Publish across all segments. A large message takes up to
// maxWeight slots. Otherwise many of them would share a slow connection, and all would time out.
type limitedPublisher struct {
	message.Publisher
	lanes, maxWeight int
	slots            *semaphore.Weighted
	window           headroom.Window // opens the lanes beyond defaultLanes, unless their number was chosen

	mu       sync.Mutex
	withheld int // the slots that the window has not opened
}

// newLimitedPublisher takes Config.Lanes and the publisher's preference. Either may be 0.
func newLimitedPublisher(publisher message.Publisher, configured, preferred int) *limitedPublisher {
	p := &limitedPublisher{Publisher: publisher, lanes: configured, maxWeight: 1}
	switch {
	case configured > 0:
	case preferred > 0:
		p.lanes = max(preferred, defaultLanes)
		p.maxWeight = p.lanes / defaultLanes
	default:
		p.lanes, p.withheld = grownLanes, grownLanes-defaultLanes
		p.window.Workers, p.window.Max = defaultLanes, p.withheld
	}
	p.slots = semaphore.NewWeighted(int64(p.lanes))
	p.slots.TryAcquire(int64(p.withheld))
	return p
}

// Publish waits for free slots, or until the message's context ends.
func (p *limitedPublisher) Publish(topic string, messages ...*message.Message) error {
	weight := min(1+len(messages[0].Payload)/laneBytes, p.maxWeight)
	if !p.slots.TryAcquire(int64(weight)) {
		p.window.Want()
		if err := p.slots.Acquire(messages[0].Context(), int64(weight)); err != nil {
			return err
		}
	}
	call, failed := p.window.Start(time.Now()), true
	defer func() {
		p.window.Finish(call, time.Now(), failed)
		p.release(weight)
	}()
	err := p.Publisher.Publish(topic, messages...)
	failed = err != nil
	return err
}

// release returns the slots of a call, corrected by the lanes that the window has opened or closed.
func (p *limitedPublisher) release(weight int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	free := max(weight+p.withheld-(p.window.Max-p.window.Places()), 0)
	p.withheld += weight - free
	p.slots.Release(int64(free))
}
