package dispatch

import (
	"log/slog"
	"testing"
)

// State changes are logged even if no logger is configured.
func TestConfigDefaultsLogger(t *testing.T) {
	t.Parallel()
	cfg := Config{}.withDefaults()
	if cfg.Logger == nil || cfg.Logger.Handler() != slog.Default().Handler() || cfg.leaseConfig().Logger != cfg.Logger {
		t.Error("the default logger is not slog.Default()")
	}
	own := slog.New(slog.DiscardHandler)
	if got := (Config{Logger: own}).withDefaults().Logger; got != own {
		t.Error("withDefaults replaced the configured logger")
	}
}
