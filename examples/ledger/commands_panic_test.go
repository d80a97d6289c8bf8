package main_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate/bus"
)

// privateAmount has too many digits to match the seconds of a timestamp in the log.
const privateAmount = "731946.25"

// panicWithPayload panics with a message that contains posted data.
func panicWithPayload(context.Context, *bus.Command) (bus.Reply, error) {
	panic("Lunch for " + privateAmount)
}

func TestPanicHidesPayload(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	b, _, _ := newBusWith(t, daybook.Config{
		Logger:     slog.New(slog.NewTextHandler(&log, nil)),
		Middleware: []bus.Middleware{func(bus.Handler) bus.Handler { return panicWithPayload }},
	})
	_, err := b.Send(t.Context(), lunch(privateAmount), bus.WithKey("k1"))
	var panicked *bus.PanicError
	if !errors.As(err, &panicked) || strings.Contains(err.Error(), "Lunch") {
		t.Errorf("got %v, want a *PanicError without the payload", err)
	}
	if text := log.String(); !strings.Contains(text, "panicWithPayload") || strings.Contains(text, "Lunch") || strings.Contains(text, privateAmount) {
		t.Errorf("want a stack trace without the payload in the log, got\n%s", text)
	}
}
