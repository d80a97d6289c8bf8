package adaptertest

import (
	"context"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres/postgrestest"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/messaging/inboxworker"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
)

// Refusal is a way in which a server can refuse a consumer.
type Refusal struct {
	// Name consists of lower-case letters.
	Name string
	// Cause is a pattern that the consumer's reason must match.
	Cause string
	// Prepare returns the URL of a user who may consume the existing topic, also under the durable name "stock". set
	// begins or ends the refusal. It also closes the user's connections if they would outlast the refusal.
	Prepare func(t *testing.T, topic string) (url string, set func(refused bool))
}

// health checks that idle consumers notice each fault, at their start and later, and notice its end. The cases mostly
// wait, so they run concurrently.
func (s Server) health(t *testing.T) {
	var cases sync.WaitGroup
	defer cases.Wait()
	run := func(name string, test func(t *testing.T, topic string)) {
		cases.Go(func() {
			t.Run(name, func(t *testing.T) {
				Send(t, s.Open.Broker(t, s.URL), "faulthealth"+name)
				test(t, "faulthealth"+name)
			})
		})
	}
	run("down", func(t *testing.T, topic string) {
		p := NewProxy(t)
		expectNoticed(t, s.proxied(t, p), topic, "connection refused", p.SetDown)
	})
	run("frozen", func(t *testing.T, topic string) {
		p := NewProxy(t)
		expectNoticed(t, s.proxied(t, p), topic, "not answer|timeout", func(frozen bool) {
			if frozen {
				p.Freeze()
			} else {
				p.Thaw()
			}
		})
	})
	run("login", func(t *testing.T, topic string) {
		u := s.url(t)
		u.User = url.UserPassword(u.User.Username(), "hunter")
		ExpectWaiting(t, s.Open.Broker(t, u.String()), topic, "(?i)auth|password")
	})
	for _, r := range s.Refusals {
		run(r.Name, func(t *testing.T, topic string) {
			address, set := r.Prepare(t, topic)
			expectNoticed(t, s.Open.Broker(t, address), topic, r.Cause, set)
		})
	}
}

// ExpectWaiting starts an inbox and a subscription, and checks that both wait for a reason that matches cause.
func ExpectWaiting(t *testing.T, b outbox.Broker, topic, cause string) {
	t.Helper()
	startIdle(t, b, topic).expectFailure(cause)
}

func expectNoticed(t *testing.T, b outbox.Broker, topic, cause string, setFault func(bool)) {
	setFault(true)
	c := startIdle(t, b, topic)
	c.expectFailure(cause)
	setFault(false)
	c.expectRecovery()
	setFault(true)
	c.expectFailure(cause)
	c.expectNoRecovery()
	setFault(false)
	c.expectRecovery()
}

// idleConsumers are an inbox and a subscription on a topic without new messages.
type idleConsumers struct {
	t   *testing.T
	all []interface {
		Health(context.Context) eventstore.Health
	}
}

// decorated hides all methods of a subscriber but those of Watermill's interface.
type decorated struct{ message.Subscriber }

func startIdle(t *testing.T, b outbox.Broker, topic string) idleConsumers {
	pool := postgrestest.New(t)
	in, err := inboxworker.New(pool, b, inbox.Config{Name: "stock", Topic: topic}, func(context.Context, pgx.Tx, inbox.Message) error { return nil })
	check(t, err)
	livetest.Start(t, in.Run)
	sub, err := delivery.NewSubscription(livetest.Store(t, pool, pgstore.Config{}).Outbox(), decorated{b}, delivery.SubscriptionConfig{Topic: topic, Group: "app"})
	check(t, err)
	feed, err := sub.Follow(t.Context(), consumer.Follower{Limit: 1})
	check(t, err)
	t.Cleanup(feed.Close)
	c := idleConsumers{t: t}
	c.all = append(c.all, in, sub)
	return c
}

func (c idleConsumers) expect(description string, matches func(eventstore.Health) bool) {
	c.t.Helper()
	for _, one := range c.all {
		var h eventstore.Health
		livetest.Eventually(c.t, description, func() bool {
			if h = one.Health(c.t.Context()); strings.Contains(h.Reason, "hunter") || strings.Contains(h.Reason, "secret") {
				c.t.Fatalf("the reason has the password: %s", h.Reason)
			}
			return matches(h)
		}, func() string { return fmt.Sprintf("%+v", h) })
		c.t.Logf("%s: %s %s", h.Component, h.State, h.Reason)
	}
}

func (c idleConsumers) expectFailure(cause string) {
	c.t.Helper()
	pattern := regexp.MustCompile(cause)
	c.expect("the consumer waits because of "+cause, func(h eventstore.Health) bool { return h.State == "waiting" && pattern.MatchString(h.Reason) })
}

// expectNoRecovery watches for several attempts to subscribe again, none of which may count as a recovery.
func (c idleConsumers) expectNoRecovery() {
	c.t.Helper()
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		for _, one := range c.all {
			if h := one.Health(c.t.Context()); h.State == "running" || h.State == "following" {
				c.t.Fatalf("%s is %s during the fault", h.Component, h.State)
			}
		}
	}
}

func (c idleConsumers) expectRecovery() {
	c.t.Helper()
	c.expect("the consumer recovers", func(h eventstore.Health) bool { return h.Ready && h.State != "standby" })
}
