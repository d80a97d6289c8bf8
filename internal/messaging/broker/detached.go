package broker

import (
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
)

// detachedConsumer is a subscription or inbox whose monitor has not reached the client, because a wrapper has replaced the
// context of Subscribe. A plain subscription feeds it, and passes on the reports of outages.
type detachedConsumer struct {
	monitor *brokerstatus.Monitor
	through *subscriber
	topic   string
}

// unlocated has the consumers that are in Subscribe of a wrapper which may hide any client, such as a function.
var unlocated sync.Map

// Announce tells the client behind wrapper, if there is one, that a subscription or inbox is about to subscribe. Call
// returned after Subscribe, and withdraw when the attempt has failed or its channel is closed.
func Announce(wrapper message.Subscriber, topic string, monitor *brokerstatus.Monitor) (returned, withdraw func()) {
	nothing := func() {}
	switch wrapper.(type) {
	case *Client, *subscriber:
		return nothing, nothing
	}
	switch found := find[subscriber](wrapper); {
	case found.Value != nil:
		s := found.Value
		s.client.detached.Store(monitor, detachedConsumer{monitor, s, topic})
		return nothing, func() { s.client.detached.Delete(monitor) }
	case found.Unreadable:
		unlocated.Store(monitor, detachedConsumer{monitor: monitor, topic: topic})
		return func() { unlocated.Delete(monitor) }, nothing
	}
	return nothing, nothing
}

// detachedConsumers includes those that wrap the whole client, because their wrapper may call Durable.
func (s *subscriber) detachedConsumers() (found []detachedConsumer) {
	for _, value := range s.client.detached.Range {
		if c := value.(detachedConsumer); c.through == s || c.through == s.client.subscriber {
			found = append(found, c)
		}
	}
	return found
}

// refuseDetachedInbox fails if a subscription that is not durable may be the one that an inbox has announced.
func (s *subscriber) refuseDetachedInbox(topic string) error {
	consumers := s.detachedConsumers()
	for _, value := range unlocated.Range {
		consumers = append(consumers, value.(detachedConsumer))
	}
	for _, c := range consumers {
		if s.durable == nil && c.topic == topic && c.monitor.Durable != "" {
			return fmt.Errorf("%s: inbox %q would lose the messages of %q while no process runs, because its wrapper hides Durable and "+
				"replaces the context of Subscribe: pass that context on, or wrap broker.Durable(%[2]q)", s.client.kind, c.monitor.Durable, topic)
		}
	}
	return nil
}
