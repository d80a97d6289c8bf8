package consumer

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/internal/worker/parking"
)

// testLog captures log output.
type testLog struct{ livetest.LogBuffer }

// linesWith returns the lines that contain text.
func (l *testLog) linesWith(text string) (lines []string) {
	for line := range strings.Lines(l.String()) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

const (
	msgParked     = `msg="partition key parked`
	msgReleased   = `msg="partition key released`
	msgStopped    = `msg="redrive stopped`
	msgPanicked   = `msg="handler panicked`
	msgSuppressed = `msg="log lines suppressed: `

	// The limits of parking.LogLimiter.
	maxLines  = 10
	maxReason = 500
)

// suppressed returns the total number of suppressed lines that the log reports.
func (l *testLog) suppressed() (n int) {
	for _, line := range l.linesWith(msgSuppressed) {
		count, _ := strconv.Atoi(regexp.MustCompile(`left_out=(\d+)`).FindStringSubmatch(line)[1])
		n += count
	}
	return n
}

func TestLoggedReasonIsOneSafeLine(t *testing.T) {
	t.Parallel()
	text := parking.ReasonOf(errors.New("two\nlines\r\tand " + strings.Repeat("ä", 1000)))
	if strings.ContainsAny(text, "\n\r\t") || len(text) > maxReason || len(text) < maxReason-5 || !utf8.ValidString(text) {
		t.Errorf("got %d bytes: %q; want one valid line of about 500 bytes", len(text), text)
	}
	for _, value := range []any{"hunter2", errors.New("hunter2"), struct{ Secret string }{"hunter2"}} {
		err := fmt.Errorf("wrapped: %w", Panicked("test: a handler", value))
		if text := parking.ReasonOf(err); strings.Contains(text, "hunter2") || !strings.Contains(text, "test: a handler panicked") {
			t.Errorf("got %q, want the panic without its value", text)
		}
	}
	if text := parking.ReasonOf((*nilUnsafeError)(nil)); text == "" { // its Error panics
		t.Error("got an empty reason, want a description")
	}
}

// One line is logged when a key is parked, and one when it is released. Retries log nothing.
func TestLogParkedAndReleasedKey(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	w, clock, l := newWorld(t), newManualClock(), &testLog{}
	bad := newValueSet("hunter2", "b1")
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) error {
		if bad.contains(string(e.Data)) {
			return errors.New("no\nsuch account " + strings.Repeat("x", 1000))
		}
		return nil
	}
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 3, Logger: l.Logger()}))
	w.append("a", "hunter2", "a2")
	w.append("b", "b1")
	w.waitForKeyState("a", "retrying")
	w.waitForKeyState("b", "retrying")
	bad.remove("b1")
	clock.advance(time.Minute)
	w.waitForKeyState("b", "") // never parked, so its release is not logged
	w.eventually("two attempts", func() bool { return w.deadLetter("a").Attempts == 2 })
	if n := len(l.linesWith("sequence")); n != 0 {
		t.Errorf("got log %q, want no line about a key before it is parked", l.String())
	}
	clock.advance(time.Minute)
	w.waitForKeyState("a", "parked")
	w.eventually("the parked key is logged", func() bool { return len(l.linesWith(msgParked)) == 1 })
	line := l.linesWith(msgParked)[0]
	id := queryValue[string](w, "SELECT letter::text FROM daybook.letters WHERE sequence = 's-a'")
	for _, want := range []string{
		"level=WARN", "consumer=" + testConsumer, "version=1", "sequence=s-a ", "partition=", "position=", "type=test.happened", "kind=transient",
		"attempts=3", "letter=" + id, `error="no such account xx`,
	} {
		if !strings.Contains(line, want) {
			t.Errorf("%q is not in %q", want, line)
		}
	}
	if strings.Contains(line, "hunter2") || len(line) > 1000 {
		t.Errorf("got %q, want a short line without the payload", line)
	}

	bad.remove("hunter2")
	w.startRedrive(0, 0, 1, "true")
	w.eventually("the key is released", func() bool {
		clock.advance(time.Minute)
		return w.keyState("a") == "" && len(l.linesWith(msgReleased)) > 0
	})
	if lines := l.linesWith(msgReleased); len(lines) != 1 || !strings.Contains(lines[0], "level=INFO") || !strings.Contains(lines[0], "sequence=s-a ") {
		t.Errorf("got %q, want one INFO line for key s-a", lines)
	}
}

// A redrive that stops logs one line, however many of its items fail.
func TestLogStoppedRedrive(t *testing.T) {
	t.Parallel()
	l := &testLog{}
	w, bad, stop := parkedWorld(t, 6, Config{Logger: l.Logger()})
	bad.remove("v00", "v02", "v04")
	id := w.startRedrive(0, 0, 2, "true")
	w.eventually("the redrive stops", func() bool { return w.redriveState(id) == "stopped" })
	stop()
	lines := l.linesWith(msgStopped)
	if len(lines) != 1 || !strings.Contains(lines[0], "level=WARN") || !strings.Contains(lines[0], "redrive="+id.String()) || !strings.Contains(lines[0], "failed=2") {
		t.Errorf("got %q, want one WARN line with the redrive's ID and two failures", lines)
	}
	if n := len(l.linesWith(msgReleased)); n != 2 {
		t.Errorf("got %d lines for released keys, want 2", n)
	}
}

// If many keys are parked, the number of suppressed lines is logged no later than the worker's shutdown.
func TestLogCountsSuppressedLines(t *testing.T) {
	t.Parallel()
	const n = 90
	l := &testLog{}
	began := time.Now()
	_, _, stop := parkedWorld(t, n, Config{Logger: l.Logger()})
	stop()
	lines := len(l.linesWith(msgParked))
	if limit := maxLines * (2 + int(time.Since(began)/time.Second)); lines < maxLines || lines > limit || lines+l.suppressed() != n {
		t.Errorf("got %d lines, want 10 to %d; got %d suppressed, want the rest", lines, limit, l.suppressed())
	}
}

//go:noinline
func panicWith(value any) { panic(value) }

// The stack of a panic is logged once per message. The panic's value is not logged, because it may contain a payload.
func TestLogPanicStackOnce(t *testing.T) {
	t.Parallel()
	w, clock, l := newWorld(t), newManualClock(), &testLog{}
	panics := map[string]any{"text": "hunter2", "error": errors.New("hunter2"), "nil": (*nilUnsafeError)(nil)}
	w.handle = func(_ context.Context, _ pgx.Tx, e eventstore.RecordedEvent) (err error) {
		defer func() {
			if r := recover(); r != nil {
				err = Panicked("test: a handler", r)
			}
		}()
		if value, ok := panics[string(e.Data)]; ok {
			panicWith(value)
		}
		return nil
	}
	w.run(w.worker(Config{Clock: clock.Now, Attempts: 3, Logger: l.Logger()}))
	for name := range panics {
		w.append(name, name)
	}
	w.eventually("all keys are parked", func() bool { clock.advance(time.Minute); return len(l.linesWith(msgParked)) == len(panics) })
	lines := l.linesWith(msgPanicked)
	if len(lines) != len(panics) {
		t.Errorf("got %q, want one line per panic", lines)
	}
	for _, line := range lines {
		if !strings.Contains(line, "level=ERROR") || !strings.Contains(line, "consumer.panicWith") || strings.Contains(line, "0x") {
			t.Errorf("got %q, want an ERROR line with a stack that has no argument values", line)
		}
	}
	if all := l.linesWith("hunter2"); len(all) > 0 {
		t.Errorf("the log contains the panic's value: %q", all)
	}
}
