// Package buses makes command buses, for App and the test kits.
package buses

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/internal/base/inner"
)

// Config configures a bus. The zero value is ready to use.
type Config struct {
	// Logger receives the stack traces of panics, and warnings about unknown fields in stored commands. Default:
	// [slog.Default].
	Logger *slog.Logger
	// Clock returns the time against which deadlines are checked. Default: [time.Now].
	Clock func() time.Time
	// FieldClock returns the time for the fields that are tagged daybook:"now". Default: Clock.
	FieldClock func() time.Time
}

// New returns a bus without handlers. The first middleware is the outermost. New panics if a middleware is nil or returns
// a nil handler.
func New(cfg Config, middleware ...bus.Middleware) *bus.Bus {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	if cfg.FieldClock == nil {
		cfg.FieldClock = cfg.Clock
	}
	b := new(bus.Bus)
	inner.Of(b).Init(b, cmp.Or(cfg.Logger, slog.Default()), cfg.Clock, cfg.FieldClock, middleware)
	return b
}
