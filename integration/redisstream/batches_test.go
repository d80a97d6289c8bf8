package redisstream

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/integration/brokertest"
	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox/redisstream"
)

func newMessages(n, size int) (all []*message.Message) {
	for range n {
		all = append(all, brokertest.Message(size))
	}
	return all
}

// transactions counts the calls of EXEC. The first is the publisher's check of its rights.
func (a admin) transactions() (n int) {
	a.t.Helper()
	_, err := fmt.Sscanf(a.InfoMap(a.t.Context(), "commandstats").Item("Commandstats", "cmdstat_exec"), "calls=%d", &n)
	livetest.Check(a.t, err)
	return n
}

// wantOnly checks that a stream has exactly these messages, in order.
func (a admin) wantOnly(stream string, want []*message.Message) {
	a.t.Helper()
	entries, err := a.XRange(a.t.Context(), stream, "-", "+").Result()
	if err != nil || len(entries) != len(want) {
		a.t.Fatalf("stream %s has %d entries, want %d; error %v", stream, len(entries), len(want), err)
	}
	for i, entry := range entries {
		if entry.Values[broker.UUIDHeader] != want[i].UUID {
			a.t.Fatalf("entry %d of stream %s is out of order", i, stream)
		}
	}
}

func TestBatchIsOneTransactionOfLimitedSize(t *testing.T) {
	t.Parallel()
	a := start(t)
	b := a.broker(redisstream.Config{})
	small, large := newMessages(500, 10), newMessages(6, 400_000)
	livetest.Check(t, b.Publish("orders", small...))
	livetest.Check(t, b.Publish("orders", large...))
	a.wantOnly("orders", append(small, large...))
	if n := a.transactions(); n != 1+1+3 {
		t.Errorf("got %d transactions, want the check, one of small messages and three of large ones", n)
	}
}

func TestRelayBatchesAndParksOnlyTheOversizedMessage(t *testing.T) {
	t.Parallel()
	a := start(t, "--appendonly", "no")
	backlog := adaptertest.NewBacklog(t)
	backlog.Append("hot", 2000, 200)
	backlog.AppendRefused("hot", 200_000)
	backlog.Publish(a.broker(redisstream.Config{MaxMessageBytes: 100_000}))
	if n := a.transactions(); n < 2000/500 || n > 2000/50 {
		t.Errorf("got %d transactions for 2000 messages", n)
	}
}

func TestBatchStopsAtItsFirstFailure(t *testing.T) {
	t.Parallel()
	a := start(t)
	b := a.broker(redisstream.Config{MaxMessageBytes: 1000})
	sent := append(newMessages(5, 10), brokertest.Message(2000), brokertest.Message(10))
	expect := func(stream, text string, kind eventstore.FailureKind, want int) {
		t.Helper()
		err := b.Publish(stream, sent...)
		accepted := 0
		if partial, ok := errors.AsType[*broker.PartialError](err); ok {
			accepted = partial.Accepted
		}
		if err == nil || !strings.Contains(err.Error(), text) || b.Classify(err) != kind || accepted != want {
			t.Errorf("got %v, want %s after %d messages", err, text, want)
		}
	}
	expect("large", "too large", eventstore.Permanent, 5)
	a.wantOnly("large", sent[:5])

	a.do("XADD", "ending", "MAXLEN", 0, fmt.Sprintf("%d-%d", uint64(math.MaxUint64), uint64(math.MaxUint64-2)), "a", "b")
	expect("ending", "exhausted", eventstore.Environment, 2) // within EXEC
	a.wantOnly("ending", sent[:2])

	a.do("SET", "large", "no stream")
	expect("large", "WRONGTYPE", eventstore.Permanent, 0)

	a.do("CONFIG", "SET", "maxmemory", "1")
	expect("full", "OOM", eventstore.Environment, 0)
	a.wantOnly("full", nil)
}

func TestBatchesTrimTheStream(t *testing.T) {
	t.Parallel()
	a := start(t)
	b := a.broker(redisstream.Config{MaxLen: 100})
	a.do("XGROUP", "CREATE", "unread", "stock", "0", "MKSTREAM")
	for range 4 {
		livetest.Check(t, b.Publish("groupless", newMessages(250, 1)...))
		livetest.Check(t, b.Publish("unread", newMessages(250, 1)...))
	}
	if groupless, unread := a.length("groupless"), a.length("unread"); groupless < 100 || groupless > 200 || unread != 1000 {
		t.Errorf("%d entries remain without a group and %d with one, want about 100 and 1000", groupless, unread)
	}
}

// This test is not parallel, because it replaces the default logger.
func TestPublisherNeedsNoRightToTransactions(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	a := start(t)
	for _, right := range []string{"-multi", "-exec", "-@transaction"} {
		for _, before := range []int{0, 5} { // messages that are published before the right is withdrawn
			var log livetest.LogBuffer
			slog.SetDefault(log.Logger())
			stream, sent := fmt.Sprint(right, before), newMessages(20, 10)
			b := defaults.Broker(t, a.user("writer", "+@all"))
			livetest.Check(t, b.Publish(stream, sent[:before]...))
			a.user("writer", right)
			livetest.Check(t, b.Publish(stream, sent[before:10]...))
			livetest.Check(t, b.Publish(stream, sent[10:]...))
			a.wantOnly(stream, sent)
			if strings.Count(log.String(), "MULTI and EXEC") != 1 {
				t.Errorf("%s: got the log %q, want one warning", stream, &log)
			}
		}
	}
}
