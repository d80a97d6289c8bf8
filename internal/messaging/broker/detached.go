package broker

import (
	"fmt"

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

// Announce tells the client behind wrapper, if there is one, that a subscription or inbox is about to subscribe. Call
// withdraw when the attempt has failed or its channel is closed.
func Announce(wrapper message.Subscriber, topic string, monitor *brokerstatus.Monitor) (withdraw func()) {
	switch wrapper.(type) {
	case *Client, *subscriber:
		return func() {}
	}
	s := find[subscriber](wrapper).Value
	if s == nil {
		return func() {}
	}
	s.client.detached.Store(monitor, detachedConsumer{monitor, s, topic})
	return func() { s.client.detached.Delete(monitor) }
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
	for _, c := range s.detachedConsumers() {
		if s.durable == nil && c.topic == topic && c.monitor.Durable != "" {
			return fmt.Errorf("%s: inbox %q would lose the messages of %q while no process runs, because its wrapper hides Durable and "+
				"replaces the context of Subscribe: pass that context on, or wrap broker.Durable(%[2]q)", s.client.kind, c.monitor.Durable, topic)
		}
	}
	return nil
}
