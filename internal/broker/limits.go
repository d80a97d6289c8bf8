package broker

import (
	"fmt"
	"slices"
	"time"

	"github.com/daybook-go/daybook/internal/ops/finding"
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

// Refusal returns an error for the first loss that has Refuse set, or nil.
func Refusal(losses []Loss) error {
	for _, l := range losses {
		if l.Refuse {
			return fmt.Errorf("%s: %s", l.Cause, l.Remedy)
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
