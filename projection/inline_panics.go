package projection

import (
	"cmp"
	"log/slog"

	"github.com/daybook-go/daybook/internal/worker/parking"
)

// panicLog logs the panics of an inline projection, because their errors have no stack.
type panicLog struct {
	logger  *slog.Logger // nil means [slog.Default]
	limiter parking.LogLimiter
}

// note returns err, after logging its stack if it is a panic.
func (l *panicLog) note(err error) error {
	l.limiter.LogStack(cmp.Or(l.logger, slog.Default()), err)
	return err
}

func (s *inlineSet) LogTo(logger *slog.Logger) {
	for _, d := range s.defined {
		d.panics.logger = logger
		if d.logger != nil {
			d.logger.Store(logger)
		}
	}
}
