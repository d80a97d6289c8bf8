package broker

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/worker/report"
)

const (
	// MinMessages is the lowest accepted length limit of a topic that drops its oldest messages. A single burst from a
	// relay can overrun a lower limit, even while the consumer runs.
	MinMessages = 1000
	// MinAge is the shortest retention that causes no finding.
	MinAge = 24 * time.Hour
)

// Loss is a setting under which a durable subscriber can lose messages.
type Loss struct {
	Cause, Remedy string
	// Refuse makes Subscribe fail. It is set if messages are lost in normal use, not only while the subscriber lags.
	Refuse bool
	// Unknown is set if the broker's user may not read the settings.
	Unknown bool
}

// RefusedError says that a topic loses messages. Unlike an outage, that ends a plain subscription.
type RefusedError struct{ Err error }

func (e RefusedError) Error() string { return e.Err.Error() }

func (e RefusedError) Unwrap() error { return e.Err }

// Refusal returns an error for the first loss that has Refuse set, or nil.
func Refusal(losses []Loss) error {
	for _, l := range losses {
		if l.Refuse {
			return report.Mark(RefusedError{fmt.Errorf("%s: %s", l.Cause, l.Remedy)}, report.Other, "")
		}
	}
	return nil
}

// findingsOf joins the losses of a topic into at most one finding for each code.
func findingsOf(topic string, losses []Loss) (all []finding.Finding) {
	for _, l := range losses {
		code := "broker-drops-messages"
		if l.Unknown {
			code = "broker-settings-unknown"
		}
		all = Merge(all, finding.Finding{Code: code, Subject: topic, Cause: l.Cause, Remedy: l.Remedy})
	}
	return all
}

// Merge adds f to all. Findings with the same code and subject become one.
func Merge(all []finding.Finding, f finding.Finding) []finding.Finding {
	i := slices.IndexFunc(all, func(other finding.Finding) bool { return other.ID() == f.ID() })
	if i < 0 {
		return append(all, f)
	}
	if all[i] != f {
		all[i].Cause, all[i].Remedy = all[i].Cause+"; "+f.Cause, all[i].Remedy+"; "+f.Remedy
	}
	return all
}

// Checks limits how often publishers check a topic. The zero value works, and it is safe for concurrent use.
type Checks struct {
	passed sync.Map // topic to the time of its last check
	warned sync.Map // topic and cause
}

// Run calls check, unless the topic has passed a check within interval. While one caller checks the topic again, the
// others continue without waiting.
func (c *Checks) Run(topic string, interval time.Duration, check func() error) error {
	if at, ok := c.passed.Load(topic); ok && (time.Since(at.(time.Time)) < interval || !c.passed.CompareAndSwap(topic, at, time.Now())) {
		return nil
	}
	if err := check(); err != nil {
		c.Forget(topic)
		return err
	}
	c.passed.Store(topic, time.Now())
	return nil
}

// Forget makes the next Run check the topic.
func (c *Checks) Forget(topic string) { c.passed.Delete(topic) }

// Warn logs each loss of a topic once. Publishers only warn, because all readers of the topic may be subscriptions,
// which recover lost messages from the outbox.
func (c *Checks) Warn(topic string, losses []Loss) {
	for _, f := range findingsOf(topic, losses) {
		if _, warned := c.warned.LoadOrStore([2]string{topic, f.Cause}, true); !warned {
			f.Remedy += ", or set the broker's Config.AllowDataLoss if only subscriptions read the topic"
			finding.Log(slog.Default(), f)
		}
	}
}

// RefusalWithOptOut is [Refusal] for a driver that has the option AllowDataLoss.
func RefusalWithOptOut(losses []Loss) error {
	if err := Refusal(losses); err != nil {
		return fmt.Errorf("%w, or set Config.AllowDataLoss if no inbox or durable subscriber reads the topic", err)
	}
	return nil
}

// Losses records that a broker deleted messages before a durable subscriber had read them. The server has no evidence
// of that once the subscriber continues. The zero value works, and it is safe for concurrent use.
type Losses struct {
	last sync.Map // topic and durable name to Loss
}

// Report logs a loss and retains it for [Losses.Last].
func (l *Losses) Report(topic, durable, cause, remedy string) {
	loss := Loss{Cause: cause, Remedy: remedy}
	if previous, _ := l.last.Swap([2]string{topic, durable}, loss); previous != loss {
		slog.Error("the broker deleted unread messages", "topic", topic, "subscriber", durable, "cause", cause, "remedy", remedy)
	}
}

// Last returns the subscriber's last loss in this process, if it had one.
func (l *Losses) Last(topic, durable string) []Loss {
	if loss, ok := l.last.Load([2]string{topic, durable}); ok {
		return []Loss{loss.(Loss)}
	}
	return nil
}
