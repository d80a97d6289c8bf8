package outbox

import (
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

// ErrLost means that cleanup removed messages before a consumer had read them. [LostError] has the details.
var ErrLost = errors.New("outbox: messages lost to a consumer")

// LostError reports that a consumer cannot continue because its next messages were removed from the outbox. It matches
// [ErrLost]. It does not occur with [SubscriptionConfig.CatchUp], which lets the consumer read the log instead.
type LostError struct {
	Topic, Group, Consumer string
	// Applied is the consumer's checkpoint. Cleaned is the position up to which messages were removed.
	Applied, Cleaned eventstore.Position
}

// Error names the consumer, the lost positions and the remedy.
func (e *LostError) Error() string {
	if e.Applied.IsZero() {
		return fmt.Sprintf("outbox: consumer %q of group %q cannot read topic %q from the beginning, because cleanup removed its messages "+
			"up to position %s: start it with StartAt: outbox.AtHead, or set CatchUp if the topic carries the whole log",
			e.Consumer, e.Group, e.Topic, e.Cleaned)
	}
	return fmt.Sprintf("outbox: consumer %q of group %q has applied topic %q up to position %s, but cleanup removed the messages up to %s "+
		"because the group was behind for longer than the retention: deploy a new version that starts at the head, "+
		"and backfill the missing data", e.Consumer, e.Group, e.Topic, e.Applied, e.Cleaned)
}

// Is matches [ErrLost].
func (e *LostError) Is(target error) bool { return target == ErrLost }

func (s *Subscription) lostError(applied, cleaned eventstore.Position) *LostError {
	return &LostError{Topic: s.cfg.Topic, Group: s.cfg.Group, Applied: applied, Cleaned: cleaned}
}
