package projection

import (
	"context"
	"errors"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"

	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// StartAt AtHead applies only to the first start. Events that commit while the consumer is down are not skipped, even
// if the log was empty at first.
func TestTopicStartsAtHeadOnlyOnce(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	view := loggingProjection("fresh")
	w := newTopicFixture(t, view)
	w.run(w.relay(w.channel, delivery.Config{}))
	source := w.subscription(w.channel, delivery.SubscriptionConfig{StartAt: outbox.AtHead, Group: "of_fresh"})
	stop := w.follow(source, Config{}, view)
	livetest.Eventually(t, "the group is registered", func() bool { return w.groupState("of_fresh") == "following" })
	stop()
	token := w.appendNumbers(1, 5)
	w.follow(source, Config{}, view)
	w.wait(token, view)
	if diff := gocmp.Diff(oneTo(5), sorted(loggedValues(w.fixture, view.Name))); diff != "" {
		t.Error(diff)
	}
}

// A projection on a topic registers the group, so that the outbox retains its messages. It stops if messages have
// already been deleted.
func TestTopicCatchUpRegistersGroup(t *testing.T) {
	t.Parallel()
	view, late := loggingProjection("caught"), loggingProjection("too_late")
	w := newTopicFixture(t, view, late)
	w.run(w.relay(w.channel, delivery.Config{CleanEvery: 20 * time.Millisecond}))
	token := w.appendNumbers(1, 5)
	r := w.runnerOn(w.subscription(w.channel, delivery.SubscriptionConfig{Group: "of_caught"}), Config{}, view)
	if err := r.catchUp(t.Context(), token); err != nil {
		t.Fatal(err)
	}
	if state := w.groupState("of_caught"); state != "following" {
		t.Errorf("the group is %q, want following", state)
	}
	if diff := gocmp.Diff(oneTo(5), sorted(loggedValues(w.fixture, view.Name))); diff != "" {
		t.Error(diff)
	}
	livetest.Eventually(t, "the rows are gone", func() bool { return w.outboxRows() <= 1 })
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	err := w.runnerOn(w.subscription(w.channel, delivery.SubscriptionConfig{Group: "of_late"}), Config{}, late).catchUp(ctx, token)
	var stopped *StoppedError
	if !errors.As(err, &stopped) || ctx.Err() != nil {
		t.Errorf("the wait on deleted messages returned %v, want a StoppedError", err)
	}
}
