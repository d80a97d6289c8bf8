// Package subscribe keeps a Watermill subscription open for subscriptions and inboxes.
package subscribe

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/backoff"
	"github.com/daybook-go/daybook/internal/safetext"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// CheckName checks the name of a group or an inbox.
func CheckName(f *service.ConfigErrors, field, name string) {
	f.Require(name != "" && len(name) <= 200 && !strings.ContainsFunc(name, func(r rune) bool { return r < ' ' }),
		"%s: %q: want 1 to 200 bytes without control characters", field, name)
}

// Run passes a topic's messages to handle until ctx ends, and resubscribes with backoff after a failure.
// It calls report with 1 when a subscription opens, -1 when it closes, and 0 and the reason before a retry.
func Run(ctx context.Context, s message.Subscriber, topic string, handle func(*message.Message), report func(opened int, failure string)) {
	for retry := (backoff.Exponential{}); ctx.Err() == nil; retry.Sleep(ctx) {
		messages, err := open(ctx, s, topic)
		if err == nil && ctx.Err() == nil {
			report(1, "")
			for msg := range messages {
				retry.Reset()
				handle(msg)
			}
			report(-1, "")
			err = errors.New("the subscriber closed its channel")
		}
		if ctx.Err() == nil {
			report(0, fmt.Sprintf("subscribe to topic %q: %v", topic, err))
		}
	}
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
