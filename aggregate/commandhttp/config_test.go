package commandhttp

import (
	"log/slog"
	"testing"
)

func TestDefaultLogger(t *testing.T) {
	t.Parallel()
	if got := (Config{}).withDefaults().Logger; got == nil || got.Handler() != slog.Default().Handler() {
		t.Error("the default logger is not slog.Default()")
	}
	own := slog.New(slog.DiscardHandler)
	if got := (Config{Logger: own}).withDefaults().Logger; got != own {
		t.Error("the configured logger was replaced")
	}
}
