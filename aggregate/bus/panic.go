package bus

import (
	"context"
	"log/slog"

	"github.com/daybook-go/daybook/internal/safetext"
)

// recoverPanic, when deferred, logs a panic and stores a PanicError in *err.
func (b *Bus) recoverPanic(ctx context.Context, c *Command, err *error) {
	value := recover()
	if value == nil {
		return
	}
	b.logger.LogAttrs(context.WithoutCancel(ctx), slog.LevelError, "bus: panic", slog.String("type", c.Type), slog.String("id", c.ID.String()),
		slog.String("panic", safetext.DescribePanic(value)), slog.String("stack", safetext.PanicStack()))
	*err = &PanicError{Type: c.Type, ID: c.ID, Value: value}
}
