package projection

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

var errBrokerDown = errors.New("the broker is unavailable")

// outageBroker is a broker that can be taken down. An outage closes its subscriptions or, if silent is set, leaves them
// open without messages.
type outageBroker struct {
	*topicFixture
	silent bool

	mu   sync.Mutex
	down bool
	ends []func()
}

func (m *outageBroker) setDown(down bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down = down
	if down && !m.silent {
		for _, end := range m.ends {
			end()
		}
		m.ends = nil
	}
}

func (m *outageBroker) isDown() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.down
}

func (m *outageBroker) Publish(topic string, messages ...*message.Message) error {
	if m.isDown() {
		return errBrokerDown
	}
	return m.channel.Publish(topic, messages...)
}

func (m *outageBroker) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down {
		return nil, errBrokerDown
	}
	ctx, end := context.WithCancel(ctx)
	m.ends = append(m.ends, end)
	return m.channel.Subscribe(ctx, topic)
}

func (m *outageBroker) Close() error { return nil }

// A broker outage only adds latency, whether it begins before or after the start, and whether or not it is reported.
func TestTopicSurvivesBrokerOutage(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for name, c := range map[string]struct{ fromTheStart, silent bool }{
		"from the start": {true, false}, "in the middle": {false, false}, "silently": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, v := strictProjection("away"), counts("away_view")
			w := newTopicFixture(t, p, v)
			w.registerGroup("tests", p, v)
			m := &outageBroker{topicFixture: w, down: c.fromTheStart, silent: c.silent}
			r := w.relay(m, delivery.Config{})
			w.run(r)
			var lines livetest.LogBuffer
			s := w.subscription(m, delivery.SubscriptionConfig{Silence: 150 * time.Millisecond, Logger: lines.Logger()})
			f := w.traffic()
			if !c.fromTheStart {
				w.follow(s, Config{}, p, v)
				f.append(30)
				f.awaitAndCheck(p, v)
				m.setDown(true)
			} else {
				w.run(w.runnerOn(s, Config{}, p, v))
			}
			for range 3 {
				f.append(30)
				f.awaitAndCheck(p, v)
			}
			livetest.Eventually(t, "the relay waits", func() bool { return !r.Health(t.Context()).Ready })
			if !c.silent {
				livetest.Eventually(t, "the subscription reports the outage", func() bool {
					h := s.Health(t.Context())
					return !h.Ready && h.State == "waiting" && strings.Contains(h.Reason, topicAll) && strings.Contains(h.Reason, errBrokerDown.Error())
				})
			}
			m.setDown(false)
			livetest.Eventually(t, "the relay and the subscription are ready", func() bool { return r.Health(t.Context()).Ready && s.Health(t.Context()).Ready })
			f.append(30)
			f.awaitAndCheck(p, v)
			want := map[string]int{"subscription following": 1, "subscription waiting": 1}
			switch {
			case c.silent:
				want["subscription waiting"] = 0
			case !c.fromTheStart:
				want["subscription following"] = 2
			}
			for line, n := range want {
				if got := strings.Count(lines.String(), line); got != n {
					t.Errorf("%q is logged %d times, want %d:\n%s", line, got, n, lines.String())
				}
			}
		})
	}
}

// closingSubscriber is a subscriber that closes each subscription after a few messages, and fails every second
// Subscribe.
type closingSubscriber struct {
	*topicFixture
	after    int
	attempts atomic.Int64
}

func (c *closingSubscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	if c.attempts.Add(1)%2 == 0 {
		return nil, errBrokerDown
	}
	ctx, end := context.WithCancel(ctx)
	in, err := c.channel.Subscribe(ctx, topic)
	if err != nil {
		end()
		return nil, err
	}
	out := make(chan *message.Message)
	go func() {
		defer close(out)
		defer end()
		n := 0
		for msg := range in {
			select {
			case out <- msg:
			case <-ctx.Done():
				return
			}
			if n++; n == c.after {
				return
			}
		}
	}()
	return out, nil
}

func (*closingSubscriber) Close() error { return nil }

// The runner resubscribes each time the subscriber closes its channel.
func TestTopicResubscribesAfterClose(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p, v := strictProjection("closing"), counts("closing_view")
	w := newTopicFixture(t, p, v)
	w.run(w.relay(w.channel, delivery.Config{}))
	c := &closingSubscriber{topicFixture: w, after: 5}
	s := w.subscription(c, delivery.SubscriptionConfig{Silence: 150 * time.Millisecond})
	w.follow(s, Config{}, p, v)
	f := w.traffic()
	livetest.Eventually(t, "ten subscription attempts", func() bool {
		f.append(3)
		<-time.After(10 * time.Millisecond)
		return c.attempts.Load() >= 10
	})
	f.awaitAndCheck(p, v)
}

// stuckSubscriber is a subscriber that ignores the cancellation of its context.
type stuckSubscriber chan *message.Message

func (d stuckSubscriber) Subscribe(context.Context, string) (<-chan *message.Message, error) {
	return d, nil
}

func (stuckSubscriber) Close() error { return nil }

// A subscriber that ignores cancellation does not keep the runner from returning and releasing its lease.
func TestTopicShutdownAbandonsStuckSubscriber(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	p, v := strictProjection("deaf"), counts("deaf_view")
	w := newTopicFixture(t, p, v)
	d := make(stuckSubscriber)
	defer close(d)
	s := w.subscription(d, delivery.SubscriptionConfig{Silence: 100 * time.Millisecond})
	stop := w.follow(s, Config{}, p, v)
	f := w.traffic()
	f.append(20)
	f.awaitAndCheck(p, v)
	stop() // the subscriber stays stuck until the test ends
	if owner := queryValue[string](w.fixture, "SELECT string_agg(owner, '') FROM daybook.segments WHERE consumer = 'deaf'"); owner != "" {
		t.Errorf("the lease is still %q", owner)
	}
	if h := s.Health(t.Context()); h.State != "standby" {
		t.Errorf("got subscription health %+v, want standby", h)
	}
}

// unreliableBroker is a broker that accepts every message, loses a tenth, duplicates a tenth and reorders them all.
type unreliableBroker struct {
	message.Publisher
	mu                    sync.Mutex
	random                *rand.Rand
	late                  []*message.Message
	lost, doubled, passed int
}

func (m *unreliableBroker) Publish(topic string, messages ...*message.Message) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, msg := range messages {
		switch m.random.IntN(10) {
		case 0:
			m.lost++
			continue
		case 1:
			m.doubled++
			m.late = append(m.late, msg.Copy())
		}
		m.passed++
		m.late = append(m.late, msg)
	}
	m.random.Shuffle(len(m.late), func(i, j int) { m.late[i], m.late[j] = m.late[j], m.late[i] })
	for len(m.late) > 8 {
		msg := m.late[0]
		m.late = m.late[1:]
		if err := m.Publisher.Publish(topic, msg); err != nil {
			return err
		}
	}
	return nil
}

// Lost, duplicated and reordered messages leave the rows correct, and do not restart or stop a projection.
func TestTopicSurvivesUnreliableBroker(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	for seed := range uint64(max(2, testscale.N(20))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			p, v := strictProjection("hostile"), counts("hostile_view")
			w := newTopicFixture(t, p, v)
			m := &unreliableBroker{Publisher: w.channel, random: rand.New(rand.NewPCG(seed, 1))}
			w.run(w.relay(m, delivery.Config{BatchSize: 50}))
			var lines livetest.LogBuffer
			s := w.subscription(w.channel, delivery.SubscriptionConfig{Silence: 300 * time.Millisecond, Buffer: 40})
			stop := w.follow(s, Config{OnFailure: Stop, Attempts: 1, BatchSize: 20, Logger: lines.Logger()}, p, v)
			f := w.traffic()
			f.append(max(testscale.N(500), 200))
			f.awaitAndCheck(p, v)
			if n := queryValue[int](w.fixture, "SELECT max(epoch)::int FROM daybook.segments"); n != 1 {
				t.Errorf("a lease was taken %d times, want 1", n)
			}
			stop()
			if got := strings.Count(lines.String(), "\n"); got != 4 { // "running" and "standby" for each projection
				t.Errorf("got %d log lines, want 4:\n%s", got, lines.String())
			}
			m.mu.Lock()
			defer m.mu.Unlock()
			stats := s.Stats()
			t.Logf("%d lost, %d doubled of %d; %+v", m.lost, m.doubled, m.passed, stats)
			if m.lost == 0 || m.doubled == 0 || stats.Filled == 0 || stats.Repeated == 0 {
				t.Error("the run did not exercise both lost and duplicated messages")
			}
		})
	}
}
