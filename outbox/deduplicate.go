package outbox

import (
	"crypto/sha256"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	// rememberedDeliveries bounds the memory of a key function to about 30 MB.
	rememberedDeliveries = 100_000
	// headerPoisoned is set by Watermill's poison queue.
	headerPoisoned = "reason_poisoned"
)

// NewDeduplicationKey returns a KeyFactory for Watermill's middleware.Deduplicator, whose default compares payloads and
// so drops the second of two equal deposits.
//
// The Deduplicator records a key before the handler runs, and keeps it after a failure. With the message's ID as the
// key, it would drop every retry and redelivery. This function therefore repeats a key only if the same handler has
// acknowledged the same message of the same topic. A message that returns from a poison queue is no duplicate. No order
// of middleware loses a message.
//
// The function remembers the last 100,000 deliveries, in this process. A duplicate is handled again if it arrives
// later, in another process, or before the acknowledgement. Package inbox has none of these limits.
//
// The function is safe for concurrent use, and the handlers of one router can share it.
func NewDeduplicationKey() func(*message.Message) (string, error) {
	recent, _ := simplelru.NewLRU[[sha256.Size]byte, keyedDelivery](rememberedDeliveries, nil) // the size is valid
	var mu sync.Mutex
	return func(msg *message.Message) (string, error) {
		_, poisoned := msg.Metadata[headerPoisoned]
		if poisoned || msg.UUID == "" && msg.Metadata[HeaderID] == "" {
			return uuid.NewString(), nil
		}
		identity := deliveryIdentity(msg)
		mu.Lock()
		defer mu.Unlock()
		last, _ := recent.Get(identity)
		select {
		case <-last.acked:
		default:
			last = keyedDelivery{key: uuid.New(), acked: msg.Acked()}
			recent.Add(identity, last)
		}
		return last.key.String(), nil
	}
}

// keyedDelivery is the latest attempt to handle a message. It does not retain the payload.
type keyedDelivery struct {
	key   uuid.UUID
	acked <-chan struct{}
}

// deliveryIdentity is equal for the deliveries of one message to one handler. Programs can choose event IDs, so the
// ID alone may recur in another tenant or stream.
func deliveryIdentity(msg *message.Message) [sha256.Size]byte {
	ctx, h := msg.Context(), msg.Metadata
	return sha256.Sum256(fmt.Appendf(nil, "%q", []string{
		message.HandlerNameFromCtx(ctx), message.SubscribeTopicFromCtx(ctx),
		msg.UUID, h[HeaderID], h[HeaderTenant], h[HeaderSubject], h[HeaderStreamVersion],
	}))
}
