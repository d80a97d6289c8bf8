package delivery

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/command/ability"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
)

// openDriver accepts every message, and has an open grant.
type openDriver struct{ broker.Driver }

func (openDriver) Publish(context.Context, string, []*message.Message) error { return nil }
func (openDriver) Close() error                                              { return nil }
func (openDriver) OpenGrants(context.Context, []string) ([]finding.Finding, error) {
	return make([]finding.Finding, 1), nil
}

func newBatchingClient(t *testing.T, batch int) *broker.Client {
	c := broker.Dial("test", nil, func(context.Context) (broker.Driver, error) { return openDriver{}, nil })
	c.Batch = batch
	c.Lanes = 64
	c.HasGrants = true
	t.Cleanup(func() { livetest.Check(t, c.Close()) })
	return c
}

// countingWrapper has its publisher in an unexported field.
type countingWrapper struct {
	inner             message.Publisher
	messages, batches atomic.Int64
}

func (w *countingWrapper) Close() error { return nil }
func (w *countingWrapper) Publish(topic string, messages ...*message.Message) error {
	w.messages.Add(int64(len(messages)))
	if len(messages) > 1 {
		w.batches.Add(1)
	}
	return w.inner.Publish(topic, messages...)
}

type declaredWrapper struct{ message.Publisher }

func (declaredWrapper) MaxBatch() int { return 500 }

// router has its publishers in a T.
type router[T any] struct {
	message.Publisher
	Routes T
}

func TestBrokersInACollectionAreReported(t *testing.T) {
	t.Parallel()
	for _, publisher := range []message.Publisher{router[map[string]outbox.Broker]{}, router[[]message.Publisher]{}, router[func(string) outbox.Broker]{}} {
		if off := abilitiesOf(publisher, nil).off; len(off) != 1 || off[0].Speedup != ability.Batches {
			t.Errorf("%T: got %v, want the batches reported", publisher, off)
		}
	}
	if off := abilitiesOf(router[[]string]{}, nil).off; len(off) > 0 {
		t.Errorf("a publisher without brokers: got %v, want no report", off)
	}
}

func TestAbilitiesOfAWrappedBroker(t *testing.T) {
	t.Parallel()
	type embedding struct{ outbox.Broker }
	type locking struct {
		sync.Mutex
		message.Publisher
		Next outbox.Broker
	}
	type off = []ability.Speedup
	client := newBatchingClient(t, 64)
	single := newBatchingClient(t, 0)
	cycle := &countingWrapper{}
	cycle.inner = cycle
	for name, c := range map[string]struct {
		publisher message.Publisher
		found     bool
		batch     int
		off       off
	}{
		"no wrapper":               {client, true, 64, nil},
		"KafkaBinding":             {outbox.KafkaBinding(client), true, 64, nil},
		"embedded":                 {embedding{client}, true, 0, off{ability.Batches}},
		"embedded without batches": {embedding{single}, true, 0, nil},
		"two wrappers":             {&countingWrapper{inner: embedding{client}}, true, 0, off{ability.Batches, ability.ClassifiedErrors}},
		"declared":                 {declaredWrapper{client}, true, 64, off{ability.ClassifiedErrors}},
		"declared without batches": {declaredWrapper{single}, true, 0, off{ability.ClassifiedErrors}},
		"embedded beside a lock":   {&locking{Publisher: single}, true, 0, off{ability.ClassifiedErrors}},
		"named beside a lock":      {&locking{Next: client}, false, 0, off{ability.Batches}},
		"function":                 {callBroker(nil), false, 0, off{ability.Batches}},
		"another publisher":        {&countingWrapper{inner: &recordingBroker{}}, false, 0, nil},
		"nil pointer":              {(*countingWrapper)(nil), false, 0, nil},
		"cycle":                    {cycle, false, 0, nil},
	} {
		got := abilitiesOf(c.publisher, nil)
		sameOff := slices.EqualFunc(got.off, c.off, func(o ability.Off, s ability.Speedup) bool { return o.Speedup == s })
		if got.maxBatch != c.batch || (got.lanes == 64) != c.found || !sameOff {
			t.Errorf("%s: got %+v, want batches of %d, %q off, and the broker's lanes: %v", name, got, c.batch, c.off, c.found)
		}
		var grants []finding.Finding
		if auditor := broker.FindGrantAuditor(c.publisher); auditor != nil {
			grants, _ = auditor.OpenGrants(t.Context(), nil)
		}
		if (len(grants) == 1) != c.found {
			t.Errorf("%s: got %d open grants, want the broker's: %v", name, len(grants), c.found)
		}
	}
}

func TestWrappedBrokerKeepsItsBatchesOrIsReported(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w := newRelayFixture(t)
	wrapper := &countingWrapper{inner: newBatchingClient(t, 64)}
	var log logBuffer
	w.send(100, "events", 0)
	stop := w.start(w.relay(wrapper, Config{Logger: log.logger()}))
	w.waitPublished()
	livetest.Until(t, w.pool, "the process reports the speed-up",
		`SELECT EXISTS (SELECT FROM daybook.processes WHERE workers @? '$[*].speedups_off[*] ? (@.speedup == "batches")')`)
	stop()
	if n := wrapper.batches.Load(); n > 0 {
		t.Errorf("an undeclared wrapper got %d batches", n)
	}

	w.send(100, "events", 0)
	w.start(w.relay(declaredWrapper{wrapper}, Config{Logger: log.logger()}))
	w.waitPublished()
	if wrapper.batches.Load() == 0 || wrapper.messages.Load() < 200 {
		t.Errorf("the wrapper got %d batches and %d of 200 messages", wrapper.batches.Load(), wrapper.messages.Load())
	}
	if strings.Count(log.String(), "MaxBatch() int { return 64 }") != 1 {
		t.Errorf("want the remedy from the first relay only:\n%s", &log)
	}
}
