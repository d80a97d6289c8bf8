package inboxworker

import (
	"context"
	"crypto/rand"
	"errors"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

func TestOutageCostsOneRedelivery(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx := newFixture(t)
	all := fx.pub.nextN(10, func(i int) int { return i })
	fx.broker.send(events(all)...)
	var failures atomic.Int64
	fx.start(fx.inbox(fx.config(), func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if failures.Add(1) <= 4 {
			_, err := tx.Exec(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
			return err
		}
		return recordMessage(ctx, tx, m)
	}))
	fx.wantExactly(all)
	fx.waitAcked()
	fx.broker.mu.Lock()
	defer fx.broker.mu.Unlock()
	if fx.broker.subscriptions != 2 {
		t.Errorf("the inbox subscribed %d times, want once before and once after the outage", fx.broker.subscriptions)
	}
}

func TestMalformedMessagesNeverBlock(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	var long strings.Builder // does not compress, and exceeds an index entry
	for range 400 {
		long.WriteString(rand.Text())
	}
	raw := func(id string, payload []byte, headers message.Metadata) *message.Message {
		msg := message.NewMessage(id, payload)
		msg.Metadata = headers
		return msg
	}
	altered := func(header, value string) *message.Message {
		msg := (&logEntry{partition: 7, position: 1, key: "order-7", epoch: fx.pub.epoch}).event()
		msg.Metadata[header] = value
		return msg
	}
	foreign := []*message.Message{
		raw("", nil, nil),
		raw("\x00\xff", []byte{0}, message.Metadata{"\x00\xff": "\x00\xff", "": ""}),
		raw(long.String(), nil, message.Metadata{long.String(): long.String()}),
		altered(outbox.HeaderPartition, "2147483647"),
		altered(outbox.HeaderPartitionKey, long.String()),
		altered(outbox.HeaderType, "%00"),
	}
	all := fx.pub.nextN(3, func(i int) int { return i })
	fx.broker.send(append(foreign, events(all)...)...)
	fx.start(fx.inbox(fx.config(), func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if m.Partition == 7 {
			return errors.New("unknown order")
		}
		return recordMessage(ctx, tx, m)
	}))
	fx.waitApplied(len(all))
	fx.waitAcked()
	if n := queryValue[int](fx, "SELECT count(*) FROM daybook.letters"); n != len(foreign) {
		t.Errorf("%d dead letters, want %d", n, len(foreign))
	}
}

func TestLatestReportsMissedMessages(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	var lines livetest.LogBuffer
	var elapsed atomic.Int64
	start, cfg := time.Now(), fx.config()
	cfg.Mode, cfg.Logger = inbox.Latest, lines.Logger()
	cfg.Clock = func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
	shuffled, lossy := fx.pub.nextN(5, func(int) int { return 0 }), fx.pub.nextN(4, func(int) int { return 1 })
	fx.broker.send(shuffled[4].event(), shuffled[2].skip(), shuffled[0].event(), shuffled[3].event(), shuffled[1].event())
	fx.broker.send(lossy[0].event(), lossy[3].event(), lossy[1].event())
	fx.start(fx.inbox(cfg, recordMessage))
	fx.waitAcked()
	elapsed.Store(int64(defaultGapAfter))
	fx.broker.send(fx.pub.head(2))
	fx.eventually("the loss is logged", func() bool { return strings.Contains(lines.String(), "missed messages") })
	if want := "gaps=1 partition=1 after=14 up_to=16"; !strings.Contains(lines.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &lines)
	}
}

func TestHandlerURLErrorIsNotAnOutage(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	bad, good := fx.pub.next(1), fx.pub.next(2)
	bad.data = "100%"
	fx.broker.send(bad.event(), good.event())
	fx.start(fx.inbox(fx.config(), func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if _, err := url.Parse(string(m.Data)); err != nil {
			return err
		}
		return recordMessage(ctx, tx, m)
	}))
	fx.waitApplied(1)
	fx.eventually("the bad key is parked", func() bool {
		return queryValue[int](fx, "SELECT count(*) FROM daybook.letters WHERE state = 'parked' AND sequence = $1", bad.key) == 1
	})
}

//go:noinline
func panicWithSecret() { panic("hunter2") }

// The stack trace of a handler's panic is logged once, without the panic value.
func TestPanicStackIsLogged(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	var l livetest.LogBuffer
	cfg := fx.config()
	cfg.Attempts, cfg.Logger = 3, l.Logger()
	fx.start(fx.inbox(cfg, func(context.Context, pgx.Tx, inbox.Message) error { panicWithSecret(); return nil }))
	fx.broker.send(fx.pub.next(1).event())
	fx.eventually("the key is parked", func() bool { return strings.Contains(l.String(), "partition key parked") })
	text := l.String()
	if strings.Count(text, "handler panicked") != 1 || strings.Count(text, "inboxworker.panicWithSecret") != 1 || !strings.Contains(text, "level=ERROR") {
		t.Errorf("want one error record with the stack trace, got %s", text)
	}
	if strings.Contains(text, "hunter2") {
		t.Errorf("the log contains the panic value: %s", text)
	}
}
