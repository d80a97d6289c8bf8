package consumer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/worker/lease"
)

func TestClassify(t *testing.T) {
	t.Parallel()
	code := func(c string) error { return fmt.Errorf("wrapped: %w", &pgconn.PgError{Code: c}) }
	for name, c := range map[string]struct {
		err           error
		dead          bool
		want, handler errorClass
	}{
		"fence":                 {code("DB002"), false, classFenced, classFailure},
		"checkpoint":            {code("DB003"), false, classFenced, classFailure},
		"wrong isolation":       {code("DB001"), false, classFailure, classFailure},
		"shut down":             {code("57P01"), true, classOutage, classOutage},
		"starting":              {code("57P03"), false, classOutage, classOutage},
		"too many":              {code("53300"), false, classOutage, classOutage},
		"disk full":             {code("53100"), false, classOutage, classOutage},
		"connection":            {code("08006"), true, classOutage, classOutage},
		"io":                    {code("58030"), false, classOutage, classOutage},
		"serialization":         {code("40001"), false, classOutage, classOutage},
		"deadlock":              {code("40P01"), false, classOutage, classOutage},
		"lock timeout":          {code("55P03"), false, classOutage, classOutage},
		"standby":               {code("25006"), false, classOutage, classOutage},
		"statement timeout":     {code("57014"), false, classFailure, classFailure},
		"idle in transaction":   {code("25P03"), true, classFailure, classFailure},
		"older than the schema": {code("DB006"), false, classOutage, classOutage},
		"unique":                {code("23505"), false, classFailure, classFailure},
		"syntax":                {code("42601"), false, classFailure, classFailure},
		"dead":                  {errors.New("conn closed"), true, classOutage, classOutage},
		"network":               {&net.OpError{Op: "read", Err: errors.New("reset")}, false, classOutage, classFailure},
		"over a gigabyte":       {fmt.Errorf("apply: %w", errors.New("write failed: message body too large")), true, classFailure, classFailure},
		"end of file":           {fmt.Errorf("read: %w", io.ErrUnexpectedEOF), false, classOutage, classFailure},
		"busy":                  {fmt.Errorf("append: %w", eventstore.ErrBusy), false, classOutage, classOutage},
		"history":               {&eventstore.HistoryError{Reason: "x"}, false, classHistory, classFailure},
		"user":                  {errors.New("no"), false, classFailure, classFailure},
		"canceled by handler":   {fmt.Errorf("call: %w", context.Canceled), true, classOutage, classFailure},
		"timed out by handler":  {context.DeadlineExceeded, true, classOutage, classFailure},
	} {
		if got := classify(c.err, c.dead); got != c.want {
			t.Errorf("%s: classify returned %d, want %d", name, got, c.want)
		}
		own, _ := errors.AsType[*pgconn.PgError](c.err)
		if got := classifyHandler(c.err, connStatus{dead: c.dead, rejected: own}); got != c.handler {
			t.Errorf("%s: classifyHandler returned %d, want %d", name, got, c.handler)
		}
	}
}

func TestSignals(t *testing.T) {
	t.Parallel()
	here := signalKey{Ref{"s", "signals", 1}, 0, uuid.New()}
	if _, moves := ReachedBy(here.ref, here.epoch); moves != nil {
		t.Error("got a channel without a worker, want nil")
	}
	signals.enter(here, Reached{Applied: lease.ProgressAt(eventstore.PositionAt(3)), Home: "a"})
	signals.enter(here, Reached{Applied: lease.ProgressAt(eventstore.PositionAt(4)), Home: "b"}) // takes over
	if _, moves := ReachedBy(here.ref, uuid.New()); moves != nil {
		t.Error("got a channel for another store's epoch, want nil")
	}
	p, moves := ReachedBy(here.ref, here.epoch)
	if p.Applied.Floor() != eventstore.PositionAt(4) || p.Home != "b" || moves == nil {
		t.Errorf("got progress %v and channel %v, want the second worker's progress and a channel", p, moves)
	}
	signals.move(here, Reached{Applied: lease.ProgressAt(eventstore.PositionAt(9)), Home: "b"})
	<-moves
	_, moves = ReachedBy(here.ref, here.epoch)
	signals.leave(here)
	<-moves
	_, moves = ReachedBy(here.ref, here.epoch)
	signals.leave(here)
	<-moves
	if _, moves := ReachedBy(here.ref, here.epoch); moves != nil {
		t.Error("got a channel after all workers have left, want nil")
	}
}

func TestHandlerErrorHasNoPayload(t *testing.T) {
	t.Parallel()
	e := &HandlerError{
		Consumer: "balances", Version: 2, Attempts: 5, Err: io.EOF,
		Event: eventstore.RecordedEvent{
			EventData: eventstore.EventData{Type: "a.b", Data: []byte("secret")}, Stream: eventstore.StreamID{Category: "a", ID: "1"},
			Version: 7, Position: eventstore.PositionAt(42),
		},
	}
	text := e.Error()
	for _, part := range []string{`"balances" version 2`, `"a.b"`, `"a-1" version 7`, "position 42", "5 times", "EOF"} {
		if !strings.Contains(text, part) {
			t.Errorf("%q lacks %q", text, part)
		}
	}
	if strings.Contains(text, "secret") || !errors.Is(e, io.EOF) {
		t.Errorf("got %q, want an error that omits the payload and wraps io.EOF", text)
	}
}

func TestInside(t *testing.T) {
	t.Parallel()
	a, b := Ref{"s", "a", 1}, Ref{"s", "a", 2}
	ctx := markInside(t.Context(), a, 1)
	if !Inside(ctx, a) || Inside(ctx, b) || Inside(t.Context(), a) {
		t.Error("Inside must be true only for the consumer that marked the context")
	}
}
