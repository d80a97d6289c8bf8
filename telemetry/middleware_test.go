package telemetry_test

import (
	"log/slog"
	"testing"

	"github.com/daybook-go/daybook/internal/app/instrument/attach"
	"github.com/daybook-go/daybook/internal/command/conduct"
	"github.com/daybook-go/daybook/telemetry"
)

// Otherwise an App with telemetry would store an outcome for every command without a key.
func TestMiddlewareLeavesGeneratedKeysPrivate(t *testing.T) {
	none := func() []string { return nil }
	parts, err := telemetry.New(telemetry.Config{})(attach.App{Logger: slog.New(slog.DiscardHandler), Commands: none, Projections: none})
	if err != nil || len(parts.Middleware) != 2 {
		t.Fatalf("got %d middleware and error %v, want those for spans and metrics", len(parts.Middleware), err)
	}
	for i, m := range parts.Middleware {
		if conduct.Of(m) < conduct.Passive {
			t.Errorf("middleware %d is not marked as passive", i+1)
		}
	}
}
