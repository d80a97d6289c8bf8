// Package subscribe keeps a Watermill subscription open for subscriptions and inboxes.
package subscribe

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/brokerstatus"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/worker/report"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// CheckName checks the name of a group or an inbox.
func CheckName(f *service.ConfigErrors, field, name string) {
	f.Require(name != "" && len(name) <= 200 && !strings.ContainsFunc(name, func(r rune) bool { return r < ' ' }),
		"%s: %q: want 1 to 200 bytes without control characters", field, name)
}

// slowAfter is how long Subscribe may block before that counts as a failure.
const slowAfter = 10 * time.Second

var (
	errSlow   = fmt.Errorf("the broker has not answered for %v", slowAfter)
	errClosed = errors.New("the subscriber closed its channel")
)

// Status keeps subscriptions open, and knows whether they can receive. The zero value works, and it is safe for
// concurrent use.
type Status struct {
	// OnChange, if set, is called when a subscription opens, fails or recovers. Its argument is the error from
	// [Status.Failure]. It must not call the methods of Status.
	OnChange func(failure error)
	// Durable, if set, is the [brokerstatus.Monitor.Durable] of each subscription.
	Durable string

	mu    sync.Mutex
	links []*link // one for each active call of Run
	since time.Time
}

// link is the state of one call of Run. Status.mu guards it.
type link struct {
	open    bool
	failure error
}

// Failure returns since when a subscription cannot receive, and why. The error is nil if none has failed.
func (s *Status) Failure() (since time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.since, s.failure()
}

func (s *Status) failure() error {
	for _, l := range s.links {
		if l.failure != nil {
			return l.failure
		}
	}
	return nil
}

// Subscribed reports whether a subscription is open and has not failed.
func (s *Status) Subscribed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.links, func(l *link) bool { return l.open && l.failure == nil })
}

// Run passes a topic's messages to handle until ctx ends, and resubscribes with backoff after a failure.
func (s *Status) Run(ctx context.Context, subscriber message.Subscriber, topic string, handle func(*message.Message)) {
	l := &link{}
	s.update(func() { s.links = append(s.links, l) })
	defer s.update(func() { s.links = slices.DeleteFunc(s.links, func(other *link) bool { return other == l }) })
	// record stores the result of an attempt. A vague error does not replace a known cause.
	record := func(isOpen bool, err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		before, healthy := *l, s.failure() == nil
		switch l.open = isOpen; {
		case ctx.Err() != nil:
			return
		case err == nil:
			l.failure = nil
		case l.failure == nil || err != errSlow && err != errClosed:
			l.failure = WithCause(fmt.Errorf("subscribe to topic %q: %w", topic, err), topic)
		}
		if healthy && err != nil {
			s.since = time.Now()
		}
		if s.OnChange != nil && (isOpen != before.open || err != nil || before.failure != nil) {
			s.OnChange(s.failure())
		}
	}
	for retry := (backoff.Exponential{}); ctx.Err() == nil; retry.Sleep(ctx) {
		monitor := &brokerstatus.Monitor{Consumer: true, Report: func(err error) { record(true, err) }, Durable: s.Durable}
		returned, withdraw := broker.Announce(subscriber, topic, monitor)
		reported := make(chan struct{})
		slow := time.AfterFunc(slowAfter, func() { record(false, errSlow); close(reported) })
		messages, err := open(monitor.Attach(ctx), subscriber, topic)
		returned()
		if !slow.Stop() {
			<-reported
		}
		if err == nil && ctx.Err() == nil {
			if !monitor.Claimed() {
				record(true, nil)
			}
			for msg := range messages {
				retry.Reset()
				handle(msg)
			}
			err = errClosed
		}
		withdraw()
		record(false, err)
	}
}

func (s *Status) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// denied matches the words with which brokers refuse credentials or access. Matching text also covers the Watermill
// adapters of other brokers.
var denied = regexp.MustCompile(`(?i)authenticat|authoriz|permission|password|forbidden|access.(denied|refused)|no access|NOPERM|NOAUTH|WRONGPASS`)

const closedRemedy = "this process has called Close on the broker, as a Watermill router does when it ends: " +
	"restart the process, and give a router a broker of its own"

// WithCause marks an error of a broker's client for the worker's report, unless the adapter has marked it. Without the
// mark, an error of a queue in PostgreSQL would be blamed on the store's database.
func WithCause(err error, topic string) error {
	cause := report.BrokerUnreachable
	if errors.Is(err, broker.ErrClosed) {
		cause = report.Other
		err = fmt.Errorf("%w: %s", err, closedRemedy)
	} else if known, _ := report.Classify(err, cause); known == report.Other {
		cause = known
	} else if denied.MatchString(strings.NewReplacer(`"`+topic, "", topic+"/", "").Replace(err.Error())) { // without the topic's name
		cause = report.BrokerDenied
	}
	return report.Mark(err, cause, fmt.Sprintf("topic %q", topic))
}

func open(ctx context.Context, s message.Subscriber, topic string) (messages <-chan *message.Message, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the subscriber panicked: %s", safetext.DescribePanic(p))
		}
	}()
	return s.Subscribe(ctx, topic)
}

// Start runs tasks until cancel is called. wait gives them half a second to return, so that a subscriber that ignores
// its context cannot block shutdown.
func Start(tasks ...func(context.Context)) (cancel, wait func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		var running sync.WaitGroup
		for _, task := range tasks {
			running.Go(func() { task(ctx) })
		}
		running.Wait()
	}()
	return cancel, func() { backoff.SleepOrWake(context.Background(), 500*time.Millisecond, done) }
}
