package delivery

import (
	"errors"
	"fmt"
	"strings"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/outbox"
)

// lateError replaces the text of a ShutdownError with a remedy for publishers.
type lateError struct{ *consumer.ShutdownError }

func (e *lateError) Error() string {
	return fmt.Sprintf("outbox: run: shut down: the publisher of %s has not returned, and its messages may still arrive: "+
		"end the process, and give the publisher a timeout or make it honor the message's context", strings.Join(e.Consumers, ", "))
}

func (e *lateError) Unwrap() error { return e.ShutdownError }

// wrapShutdown wraps a ShutdownError in a lateError. It returns other errors unchanged.
func wrapShutdown(err error) error {
	if shutdown, ok := errors.AsType[*consumer.ShutdownError](err); ok {
		return &lateError{shutdown}
	}
	return err
}

func (s *Subscription) lostError(applied, cleaned eventstore.Position) *outbox.LostError {
	return &outbox.LostError{Topic: s.cfg.Topic, Group: s.cfg.Group, Applied: applied, Cleaned: cleaned}
}
