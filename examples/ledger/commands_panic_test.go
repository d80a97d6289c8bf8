package main_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/examples/ledger/book"
	"github.com/daybook-go/daybook/examples/ledger/commands"
)

// privateAmount has too many digits to match the seconds of a timestamp in the log.
const privateAmount = "731946.25"

// panickingStore panics with a message that contains posted data.
type panickingStore struct{ *memory.Store }

func (panickingStore) AppendOnce(context.Context, eventstore.Claim, eventstore.Outcome, ...eventstore.Write) (eventstore.Outcome, error) {
	panic("Lunch for " + privateAmount)
}

func TestPanicHidesPayload(t *testing.T) {
	t.Parallel()
	store := panickingStore{memory.New(memory.Config{})}
	var log bytes.Buffer
	b := commands.NewBus(store, book.New(store, store.Snapshots(), nil), commands.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	_, err := b.Send(t.Context(), lunch(privateAmount), bus.WithKey("k1"))
	var panicked *bus.PanicError
	if !errors.As(err, &panicked) || strings.Contains(err.Error(), "Lunch") {
		t.Errorf("got %v, want a *PanicError without the payload", err)
	}
	if text := log.String(); !strings.Contains(text, "AppendOnce") || strings.Contains(text, "Lunch") || strings.Contains(text, privateAmount) {
		t.Errorf("want a stack trace without the payload in the log, got\n%s", text)
	}
}
