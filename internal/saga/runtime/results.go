package runtime

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/stage"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pagesize"
)

// resultTimeout is how long a transaction of a [resultReceiver] may take before dispatchers send replies instead.
const resultTimeout = time.Second

// resultReceiver applies the results of successful calls that a dispatcher in this process hands over. That saves the
// commit of a reply, and the read that would find it. It needs no lease, because it locks the instances as a timer does.
//
// Whenever it cannot confirm a result, the dispatcher sends the reply. The saga ignores that reply if it has the result.
type resultReceiver struct {
	*Saga
	offers  chan *resultOffer
	stopped chan struct{}
	began   atomic.Pointer[time.Time] // of the open transaction, or nil
}

type resultOffer struct {
	stage.Result
	committed chan bool
}

// receiveResults runs a [resultReceiver] until ctx ends.
func (sg *Saga) receiveResults(ctx context.Context) {
	r := &resultReceiver{Saga: sg, offers: make(chan *resultOffer), stopped: make(chan struct{})}
	defer close(r.stopped)
	receiver := stage.Receiver(r.receive)
	for _, v := range sg.versions {
		for _, call := range v.Calls {
			if route := sg.executor.Route(call.Type).Receiver; route != nil {
				route.Store(&receiver)
				defer route.CompareAndSwap(&receiver, nil)
			}
		}
	}
	for {
		select {
		case <-ctx.Done():
			return
		case first := <-r.offers:
			batch := r.collect(first)
			committed := r.commit(ctx, batch) == nil // after an error, the reply consumer finds its cause
			for _, o := range batch {
				o.committed <- committed
			}
		}
	}
}

// receive implements [stage.Receiver].
func (r *resultReceiver) receive(ctx context.Context, result stage.Result) bool {
	o := &resultOffer{result, make(chan bool, 1)}
	for offers := r.offers; ; {
		left := r.pool.Load().Latency.Extend(resultTimeout)
		if began := r.began.Load(); began != nil {
			left -= time.Since(*began)
		}
		if left <= 0 {
			return false
		}
		select {
		case offers <- o:
			offers = nil
		case committed := <-o.committed:
			return committed
		case <-time.After(left): // a queue that moves is cheaper than a reply
		case <-r.stopped:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// collect returns first and the offers that are already waiting.
func (r *resultReceiver) collect(first *resultOffer) []*resultOffer {
	batch := []*resultOffer{first}
	for size := len(first.Data); len(batch) < r.cfg.BatchSize && size < pagesize.Bytes; {
		select {
		case o := <-r.offers:
			batch, size = append(batch, o), size+len(o.Data)
		default:
			return batch
		}
	}
	return batch
}

// errNeedsReply means that a result has to wait, because the reply consumer is paused or an instance buffers its inputs.
// Its operation then shows operators that the call has succeeded.
var errNeedsReply = errors.New("saga: the result cannot be applied now")

// commit applies results in one transaction, as the reply consumer would.
func (r *resultReceiver) commit(ctx context.Context, batch []*resultOffer) error {
	began, ended := time.Now(), make(chan struct{})
	defer close(ended)
	r.began.Store(&began)
	defer r.began.Store(nil)
	p := &replyPlan{txn: r.newTxn(), ended: ended}
	for _, o := range batch {
		p.replies = append(p.replies, flow.Reply{Command: o.Command, State: flow.ReplyDone, Result: string(o.Data), ContentType: o.ContentType})
		p.events = append(p.events, eventstore.RecordedEvent{EventData: eventstore.EventData{Metadata: eventstore.Metadata{Headers: o.Headers}}, RecordedAt: began})
	}
	first, running := r.begin(), false
	p.Load(first)
	r.Store.RepliesRunning(first, &running)
	err := r.poller.transact(ctx, p.txn, first, func(ctx context.Context, tx pgx.Tx, b *pgx.Batch) error {
		if !running {
			return errNeedsReply
		}
		for n := range p.replies {
			p.replies[n].At = p.Now
		}
		if err := p.Apply(ctx, tx, b); err != nil || p.counts[Held] == 0 {
			return err
		}
		return errNeedsReply
	})
	if err == nil && r.cfg.Observer != nil {
		r.cfg.Observer.ObserveBatch(eventstore.BatchObservation{
			Consumer: store.RepliesConsumer(r.name), Version: store.ConsumerVersion, Events: len(batch), Duration: time.Since(began),
		})
	}
	return err
}
