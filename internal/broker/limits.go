package broker

import (
	"fmt"
	"time"

	"github.com/daybook-go/daybook/internal/finding"
)

const (
	// MinMessages is the lowest accepted limit for a topic that drops its oldest messages. One burst of a relay overruns a
	// lower limit, even while the consumer runs.
	MinMessages = 1000
	// MinAge is the shortest retention that is not reported.
	MinAge = 24 * time.Hour
)

// Loss is a setting under which a durable subscriber can lose messages.
type Loss struct {
	Cause, Remedy string
	// Refuse is set if messages are lost in normal use, and not only while the subscriber lags.
	Refuse bool
}

// Refusal returns the error of Subscribe for the first loss that is refused, or nil.
func Refusal(losses []Loss) error {
	for _, l := range losses {
		if l.Refuse {
			return fmt.Errorf("%s: %s", l.Cause, l.Remedy)
		}
	}
	return nil
}

// Findings joins the losses of a topic into one finding, if there are any.
func Findings(topic string, losses []Loss) []finding.Finding {
	if len(losses) == 0 {
		return nil
	}
	f := finding.Finding{Code: Lossy, Subject: topic, Cause: losses[0].Cause, Remedy: losses[0].Remedy}
	for _, l := range losses[1:] {
		f.Cause, f.Remedy = f.Cause+"; "+l.Cause, f.Remedy+"; "+l.Remedy
	}
	return []finding.Finding{f}
}
