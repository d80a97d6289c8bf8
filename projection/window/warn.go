package window

import (
	"cmp"
	"log/slog"
	"sync"
)

// warnings logs the first event of each kind that suggests a mistake in a fold or a producer. A view has no logger of
// its own, so it uses the default logger.
type warnings struct {
	logger *slog.Logger // nil selects the default
	logged sync.Map     // the messages that were logged
}

func (s *spec[S]) warnAbout(items []item[S]) {
	for i := range items {
		switch it := &items[i]; {
		case it.invalid != "":
			s.warnOnce(it, "window: an event with an "+it.invalid+" is in no window: see the table of late events, and check the first function of window.On")
		case it.fold != nil && it.inFuture():
			s.warnOnce(it, "window: an event dated over a minute after it was recorded cannot move the watermark: check the producer's clock")
		}
	}
}

// warnUnfired logs that history has changed closed windows. It logs for every batch, because each change may need an
// operator.
func (s *spec[S]) warnUnfired(first *item[S], changes int) {
	cmp.Or(s.warnings.logger, slog.Default()).Warn("window: history changed closed windows without calling OnFire: set HistoryAge if OnFire can handle corrections",
		"consumer", s.Name, "changes", changes, "type", first.event.Type, "position", first.event.Position.String())
}

func (s *spec[S]) warnOnce(it *item[S], message string) {
	if _, logged := s.warnings.logged.LoadOrStore(message, true); !logged {
		cmp.Or(s.warnings.logger, slog.Default()).Warn(message, "consumer", s.Name, "type", it.event.Type, "position", it.event.Position.String())
	}
}
