package jetstream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
	"github.com/daybook-go/daybook/internal/messaging/broker"
)

const (
	pullExpiry     = 5 * time.Second
	heartbeat      = time.Second
	cleanupTimeout = time.Second

	// durablePrefetch is how many messages a durable subscriber can get in one round trip to the server.
	durablePrefetch = 128

	// A puller measures time in ticks, so that it does not mistake a pause of this process for a silent server.
	tick        = 250 * time.Millisecond
	silentTicks = int(3 * heartbeat / tick)
	idleTicks   = int(pullExpiry / tick)
)

// puller reads a pull consumer and delivers one message at a time. It replaces the client's iterator, which has three
// faults. The iterator hides prefetched messages, so their AckWait expires. It drops messages when heartbeats have
// filled its buffer. And it mistakes an empty message with a Status header for a status of the server.
type puller struct {
	driver   *driver
	report   func(error)
	conn     *nats.Conn
	consumer *jetstream.ConsumerInfo
	prefetch int
	ordered  bool // the subscription ends rather than pass a lost delivery
	replies  *nats.Subscription
	incoming chan *nats.Msg

	held        []*nats.Msg // received and not acknowledged; the first is being delivered
	requested   int         // messages that the open pull request may still deliver
	reconnects  uint64      // of conn, at the last tick
	failed      bool        // the subscription ends after the held messages
	interrupted bool        // deliveries may be lost, so an ordered puller leaves later ones to the server
	inherited   inheritance // zero unless the puller is ordered

	violations  chan error
	deniedUntil time.Time // a violation of permissions is reported until then

	sincePull, sinceReply, sinceMessage, sinceExtension int // in ticks

	idle   chan struct{} // signals that no message has arrived for idleTicks
	newest atomic.Uint64 // a stream sequence that must arrive; see watchStream
	seen   uint64        // the stream sequence of the last message
}

func newPuller(ctx context.Context, d *driver, consumer *jetstream.ConsumerInfo, prefetch int) (_ *puller, err error) {
	conn := d.js.Conn()
	report := brokerstatus.Reporter(ctx)
	p := &puller{
		driver: d, report: report, violations: make(chan error, 1),
		conn: conn, consumer: consumer, prefetch: prefetch, reconnects: conn.Stats().Reconnects,
		incoming: make(chan *nats.Msg, 2*prefetch+16), // two requests can overlap, and the server adds statuses
		idle:     make(chan struct{}, 1),
	}
	p.replies, err = conn.ChanSubscribe(conn.NewInbox(), p.incoming)
	return p, err
}

// run delivers messages until ctx ends or the consumer is lost.
func (p *puller) run(ctx context.Context, out chan<- *message.Message) {
	defer p.release()
	p.driver.pullers.Store(p, nil)
	defer p.driver.pullers.Delete(p)
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	var current *message.Message
	var unsent chan<- *message.Message
	var acked, nacked <-chan struct{}
	var pause <-chan time.Time // before a redelivery
	settle := func() {
		p.acknowledge(p.held[0], "+ACK")
		p.held[0] = nil
		p.held, current, acked, nacked = p.held[1:], nil, nil, nil
	}
	for ctx.Err() == nil && (!p.failed || len(p.held) > 0) {
		p.pull()
		if current == nil && pause == nil && len(p.held) > 0 {
			current, unsent = decode(p.held[0]), out
			current.SetContext(ctx)
		}
		select {
		case unsent <- current:
			unsent, acked, nacked = nil, current.Acked(), current.Nacked()
		case <-acked:
			settle()
		case <-nacked: // the message stays first; the server would repeat it behind the prefetched ones
			current, acked, nacked = nil, nil, nil
			pause = time.After(broker.RedeliveryDelay)
		case <-pause:
			pause = nil
		case reply := <-p.incoming:
			p.receive(reply)
		case err := <-p.violations:
			p.deniedUntil = time.Now().Add(p.consumer.Config.AckWait + pullExpiry) // a redelivery repeats the violation
			p.report(err)
		case <-ticker.C:
			p.onTick()
		case <-ctx.Done():
		}
	}
	if current != nil && !current.Nack() { // Nack fails only after Ack
		settle()
	}
}

// pull requests messages when half of the prefetch buffer is free. For a slow subscriber it requests them earlier,
// because the server deletes an ephemeral consumer after a minute without a request.
func (p *puller) pull() {
	free := p.prefetch - len(p.held)
	if p.failed || p.requested > 0 || free <= 0 || free < p.prefetch/2 && p.sincePull < idleTicks {
		return
	}
	subject := jetstream.DefaultAPIPrefix + "CONSUMER.MSG.NEXT." + p.consumer.Stream + "." + p.consumer.Name
	body := fmt.Appendf(nil, `{"batch":%d,"expires":%d,"idle_heartbeat":%d}`, free, pullExpiry, heartbeat)
	if p.conn.PublishRequest(subject, p.replies.Subject, body) == nil { // it fails while the client reconnects
		p.requested, p.sincePull, p.sinceReply = free, 0, 0
	}
}

func isMessage(reply *nats.Msg) bool { return strings.HasPrefix(reply.Reply, "$JS.ACK.") }

func (p *puller) receive(reply *nats.Msg) {
	p.sinceReply = 0
	status, description := reply.Header.Get("Status"), strings.ToLower(reply.Header.Get("Description"))
	if p.ordered && p.conn.Stats().Reconnects != p.reconnects {
		p.interrupt()
	}
	switch {
	case p.interrupted:
		return
	case isMessage(reply) && p.inherited.isOvertakenBy(reply): // its AckWait ends after theirs
		p.interrupt()
		p.report(errUnreturned)
	case isMessage(reply):
		p.inherited.count(reply)
		p.held, p.requested, p.sinceMessage = append(p.held, reply), max(p.requested-1, 0), 0
		if meta, err := reply.Metadata(); err == nil {
			p.seen = meta.Sequence.Stream
		}
	case status == "408":
		p.requested = 0
	case status == "409" && strings.Contains(description, "leadership change"):
		p.interrupt()
	case status == "400", status == "409" && strings.Contains(description, "consumer deleted"):
		p.failed = true
	}
	if p.failed && status != "" && !isMessage(reply) {
		p.report(fmt.Errorf("consumer %q: status %s %s", p.consumer.Name, status, description))
	} else if !p.failed && status != "503" && time.Now().After(p.deniedUntil) {
		p.report(nil)
	}
}

// interrupt gives up the open request and its deliveries, which a failure of the connection or server may have lost.
func (p *puller) interrupt() {
	p.requested = 0
	if p.ordered {
		p.interrupted = true
		p.failed = true
	}
}

// noteViolation passes err to run if it refuses a pull request or an acknowledgement of this consumer. The server
// reports that only to the connection. Any goroutine may call noteViolation.
func (p *puller) noteViolation(err error) {
	if name := "." + p.consumer.Stream + "." + p.consumer.Name; errors.Is(err, nats.ErrPermissionViolation) &&
		(strings.Contains(err.Error(), name+`"`) || strings.Contains(err.Error(), name+".")) {
		select {
		case p.violations <- err:
		default:
		}
	}
}

// onTick runs at each tick. It extends the AckWait of held messages, and detects a lost connection or consumer.
func (p *puller) onTick() {
	if p.sinceExtension++; time.Duration(p.sinceExtension)*tick >= p.consumer.Config.AckWait/4 {
		p.sinceExtension = 0
		for _, msg := range p.held {
			p.acknowledge(msg, "+WPI") // restarts AckWait
		}
	}
	if reconnects := p.conn.Stats().Reconnects; reconnects != p.reconnects || p.conn.IsReconnecting() {
		p.reconnects = reconnects
		p.interrupt()
		if err := p.driver.disconnected(); err != nil {
			p.report(err)
		}
		return
	}
	if p.sincePull++; p.requested > 0 {
		p.sinceReply++
		p.sinceMessage++
	}
	if p.sinceMessage%idleTicks == idleTicks-1 {
		backoff.Wake(p.idle)
	}
	// Only missing heartbeats reveal that a restarted server has lost the consumer.
	missed := p.sinceMessage%idleTicks == idleTicks/2 && p.sinceMessage > idleTicks && p.newest.Load() > p.seen
	p.failed = p.failed || missed || p.sinceReply > silentTicks || p.conn.IsClosed()
}

// acknowledge sends an acknowledgement of any kind. It ignores errors, because the server then redelivers after AckWait.
func (p *puller) acknowledge(msg *nats.Msg, text string) {
	if p.consumer.Config.AckPolicy != jetstream.AckNonePolicy {
		_ = p.conn.Publish(msg.Reply, []byte(text))
	}
}

func decode(got *nats.Msg) *message.Message {
	msg := message.NewMessage(got.Header.Get(broker.UUIDHeader), got.Data)
	for name := range got.Header {
		if name != broker.UUIDHeader && name != nats.MsgIdHdr {
			msg.Metadata[name] = got.Header.Get(name)
		}
	}
	return msg
}
