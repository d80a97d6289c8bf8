package redisstream

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/daybook-go/daybook/integration/internal/adaptertest"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/redisstream"
)

// admin is a client with all rights.
type admin struct {
	*redis.Client
	t *testing.T
}

func start(t *testing.T, settings ...string) admin {
	client := redis.NewClient(&redis.Options{Addr: serve(t, settings...).Address()})
	t.Cleanup(func() { _ = client.Close() })
	return admin{client, t}
}

func (a admin) do(command ...any) {
	a.t.Helper()
	livetest.Check(a.t, a.Do(a.t.Context(), command...).Err())
}

// user returns the URL of a new user with rights on all keys.
func (a admin) user(name string, rights ...any) string {
	a.do(append([]any{"ACL", "SETUSER", name, "on", ">secret", "~*"}, rights...)...)
	return "redis://" + name + ":secret@" + a.Options().Addr
}

func (a admin) broker(cfg redisstream.Config) outbox.Broker {
	return adaptertest.With(redisstream.New, cfg).Broker(a.t, a.Options().Addr)
}

func (a admin) length(stream string) int64 {
	n, err := a.XLen(a.t.Context(), stream).Result()
	livetest.Check(a.t, err)
	return n
}

func TestFaults(t *testing.T) {
	t.Parallel()
	a := start(t)
	adaptertest.Faults(t, adaptertest.Server{
		Open: defaults, URL: a.user("app", "+@all"), AckTimeout: 5 * time.Second,
		Consumer: func(_ *testing.T, topic, durable string) string {
			a.do("XGROUP", "CREATE", topic, durable, "0")
			return a.user("reader", "+xread", "+xrevrange", "+xreadgroup", "+xack", "+xpending", "+xclaim")
		},
		Refusals: []adaptertest.Refusal{
			{Name: "acl", Cause: "NOPERM", Prepare: func(*testing.T, string) (string, func(bool)) {
				return a.user("acl", "+@all"), func(refused bool) {
					a.do("ACL", "SETUSER", "acl", map[bool]string{true: "resetkeys", false: "allkeys"}[refused])
				}
			}},
			{Name: "password", Cause: "WRONGPASS", Prepare: func(*testing.T, string) (string, func(bool)) {
				return a.user("rotated", "+@all"), func(refused bool) {
					a.do("ACL", "SETUSER", "rotated", "resetpass", map[bool]string{true: ">other", false: ">secret"}[refused])
					a.do("CLIENT", "KILL", "USER", "rotated")
				}
			}},
		},
		Foreign: func(_ *testing.T, topic string) int {
			entries := [][]any{
				{"hello", "world"}, {"hello", "world"}, {"\x00\xff", "\xfe\x00"},
				{broker.UUIDHeader, "1", "metadata", "not msgpack"}, {broker.UUIDHeader, "2", "metadata", "\xc0"},
				{broker.UUIDHeader, "3", "metadata", "\xdf\xff\xff\xff\xff"}, {broker.UUIDHeader, "4", "metadata", "\x81\x01\x02"},
			}
			for _, fields := range entries {
				a.do(append([]any{"XADD", topic, "*"}, fields...)...)
			}
			return len(entries)
		},
	})
}

func TestSlowMessageIsDeliveredOnce(t *testing.T) {
	t.Parallel()
	b := start(t).broker(redisstream.Config{})
	first := adaptertest.Send(t, b, "orders")
	held := adaptertest.Expect(t, adaptertest.Subscribe(t, b.Durable("stock"), "orders"), first)
	other := adaptertest.Subscribe(t, b.Durable("stock"), "orders")
	select {
	case got := <-other:
		t.Fatalf("another member received %+v", got)
	case <-time.After(7 * time.Second): // the fault: a handler that outlasts the claim timeout
	}
	adaptertest.Expect(t, other, adaptertest.Send(t, b, "orders")).Ack()
	held.Ack()
}

func TestTrimKeepsUnreadMessages(t *testing.T) {
	t.Parallel()
	a := start(t, "--appendonly", "no")
	b := a.broker(redisstream.Config{MaxLen: 100})
	adaptertest.SendN(t, b, "groupless", 501)
	if n := a.length("groupless"); n < 100 || n > 200 {
		t.Errorf("a stream without groups has %d entries, want about 100", n)
	}

	messages := adaptertest.Subscribe(t, b.Durable("stock"), "orders")
	sent := adaptertest.SendN(t, b, "orders", 500)
	if n := a.length("orders"); n != 500 {
		t.Errorf("%d of 500 unread entries remain", n)
	}
	adaptertest.ExpectAll(t, messages, sent...)
	adaptertest.Send(t, b, "orders")
	if n := a.length("orders"); n < 100 || n > 300 {
		t.Errorf("%d entries remain after they were read, want about 100", n)
	}

	for i := range 500 {
		a.do("XADD", "abandoned", fmt.Sprint(i+1), "from", "1970")
	}
	a.do("XGROUP", "CREATE", "abandoned", "stock", "0")
	adaptertest.Send(t, b, "abandoned")
	if n := a.length("abandoned"); n < 100 || n > 200 {
		t.Errorf("%d entries remain that are older than seven days, want about 100", n)
	}
}

func TestTrimmedUnreadMessagesAreReported(t *testing.T) {
	t.Parallel()
	a := start(t)
	b := a.broker(redisstream.Config{})
	blind := adaptertest.With(redisstream.New, redisstream.Config{MaxLen: 100}).Broker(t, a.user("writer", "+xadd"))
	stock := b.Durable("stock")
	adaptertest.ExpectAll(t, adaptertest.Subscribe(t, stock, "orders"), adaptertest.Send(t, b, "orders"))
	livetest.Check(t, stock.Close())
	if got := adaptertest.Audit(t, b, "orders"); got != "" {
		t.Errorf("unexpected findings: %s", got)
	}
	sent := adaptertest.SendN(t, blind, "orders", 301)
	lost := 301 - a.length("orders")
	adaptertest.ExpectAll(t, adaptertest.Subscribe(t, b.Durable("stock"), "orders"), sent[lost:]...)
	if got := adaptertest.Audit(t, b, "orders"); !strings.Contains(got, fmt.Sprint(lost, " entries were trimmed")) {
		t.Errorf("%d entries are lost, and the findings are %q", lost, got)
	}
}

func TestSettingsThatDeleteStreamsAreRefused(t *testing.T) {
	var log livetest.LogBuffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(log.Logger())
	a := start(t, "--maxmemory-policy", "allkeys-lru", "--appendfsync", "everysec")
	refused := func(text string) {
		t.Helper()
		b := a.broker(redisstream.Config{})
		adaptertest.RoundTrip(t, b, "orders")
		if !strings.Contains(log.String(), text) {
			t.Errorf("the publisher logged %q", log.String())
		}
		adaptertest.ExpectSubscribeError(t, b.Durable("stock"), "orders", text)
		if got := adaptertest.Audit(t, b, "orders"); !strings.Contains(got, text) || !strings.Contains(got, "appendfsync everysec") {
			t.Errorf("findings: %q", got)
		}
		adaptertest.RoundTrip(t, a.broker(redisstream.Config{AllowDataLoss: true}), "orders")
	}
	adaptertest.RoundTrip(t, a.broker(redisstream.Config{}), "orders") // without maxmemory, nothing is evicted
	a.do("CONFIG", "SET", "maxmemory", "1gb")
	refused("maxmemory-policy allkeys-lru")
	a.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
	adaptertest.RoundTrip(t, a.broker(redisstream.Config{}), "orders")
	a.do("EXPIRE", "orders", 3600)
	refused("expiry time")
}

func TestMissingRightsAreNamed(t *testing.T) {
	t.Parallel()
	a := start(t)
	a.do("XGROUP", "CREATE", "orders", "stock", "0", "MKSTREAM")
	adaptertest.ExpectSubscribeError(t, defaults.Broker(t, a.user("noack", "+@all", "-xack")).Durable("stock"), "orders", "allow XREADGROUP, XACK")
	if got := adaptertest.Audit(t, defaults.Broker(t, a.user("noinfo", "+@all", "-@dangerous")), "orders"); !strings.Contains(got, "cannot be read") {
		t.Errorf("findings: %q", got)
	}
	adaptertest.ExpectSubscribeError(t, defaults.Broker(t, a.user("noread", "+@all", "-xread")), "orders", "xread")
	adaptertest.ExpectSubscribeError(t, defaults.Broker(t, a.user("nogroup", "+@all", "-xgroup")).Durable("billing"), "orders", `create group "billing"`)
}

func TestFullServerCanBeConsumed(t *testing.T) {
	t.Parallel()
	a := start(t)
	a.do("XGROUP", "CREATE", "orders", "stock", "0", "MKSTREAM")
	b := a.broker(redisstream.Config{})
	sent := adaptertest.SendN(t, b, "orders", 3)
	a.do("CONFIG", "SET", "maxmemory", "1")
	adaptertest.ExpectAll(t, adaptertest.Subscribe(t, b.Durable("stock"), "orders"), sent...)
}
