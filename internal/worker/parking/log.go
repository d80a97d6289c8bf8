package parking

import (
	"context"
	"errors"
	"hash/fnv"
	"log/slog"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/internal/worker/retry"
)

const (
	maxLines  = 10  // of one kind per second
	maxReason = 500 // bytes of an error text in a log line
	maxStacks = 100 // distinct origins of panics that are remembered
)

// lineKind is a log message with its level. Each kind has its own limit, so that a flood of one cannot hide another.
type lineKind int

const (
	lineParked lineKind = iota
	lineReleased
	lineStopped
	linePanicked
	lineKinds
)

func (k lineKind) message() (slog.Level, string) {
	switch k {
	case lineParked:
		return slog.LevelWarn, "partition key parked; redrive or discard its dead letter"
	case lineReleased:
		return slog.LevelInfo, "partition key released"
	case lineStopped:
		return slog.LevelWarn, "redrive stopped after too many failures"
	}
	return slog.LevelError, "handler panicked"
}

// LogLimiter logs what happens to blocked keys, at most ten lines of each kind per second. A second after it has
// suppressed a line, it logs how many it has suppressed. The zero value is ready to use, and safe for concurrent use.
type LogLimiter struct {
	mu      sync.Mutex
	windows [lineKinds]logWindow
	origins map[uint64]struct{} // hashes of Panic.Origin
}

type logWindow struct {
	logged     [maxLines]time.Time // a ring of the times of the latest lines
	next       int
	suppressed int
	timer      *time.Timer
}

func (l *LogLimiter) log(log *slog.Logger, kind lineKind, attrs ...any) {
	if level, text := kind.message(); log.Enabled(context.Background(), level) && l.allow(log, kind) {
		log.Log(context.Background(), level, text, attrs...)
	}
}

// allow reports whether a line is within the limit. If it is not, allow schedules the summary.
func (l *LogLimiter) allow(log *slog.Logger, kind lineKind) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	w, now := &l.windows[kind], time.Now()
	if oldest := w.logged[w.next]; oldest.IsZero() || now.Sub(oldest) >= time.Second {
		w.logged[w.next] = now
		w.next = (w.next + 1) % maxLines
		return true
	}
	if w.suppressed++; w.suppressed == 1 {
		w.timer = time.AfterFunc(time.Second, func() { l.summarize(log, kind) })
	}
	return false
}

// summarize logs how many lines of a kind were suppressed since the last summary, if any.
func (l *LogLimiter) summarize(log *slog.Logger, kind lineKind) {
	l.mu.Lock()
	w := &l.windows[kind]
	n := w.suppressed
	if n > 0 {
		w.suppressed = 0
		w.timer.Stop()
	}
	l.mu.Unlock()
	if level, text := kind.message(); n > 0 {
		log.Log(context.Background(), level, "log lines suppressed: "+text, "left_out", n)
	}
}

// Flush logs the pending summaries. Call it when a worker ends, because the process may exit before their timers fire.
func (l *LogLimiter) Flush(log *slog.Logger) {
	for kind := range lineKinds {
		l.summarize(log, kind)
	}
}

// transitions are the results of a transaction that are logged for operators.
type transitions struct {
	parked   []parkedFailure
	released []BlockedKey // only keys that had been parked
	stopped  []stoppedRedrive
}

type parkedFailure struct {
	Failure
	attempts int // including those before a redrive
}

type stoppedRedrive struct {
	id     uuid.UUID
	failed int
}

// LogChanges logs the keys that c has parked or released and the redrives that it has stopped. Call it after
// [Changes.Committed].
func (l *LogLimiter) LogChanges(log *slog.Logger, c *Changes) {
	_, replies := registry.SagaOf(c.set.owner.Consumer)
	for _, p := range c.transitions.parked {
		m := p.Message
		reason := personal.Loggable(m.Data, ReasonOf(p.Err))
		if replies && p.Kind == eventstore.Permanent { // the error quotes the target and the error of a reactor's command
			reason = "(not logged, because it may quote a command: see its dead letter)"
		}
		l.log(log, lineParked, append(keyAttrs(p.Topic, m.PartitionKey, m.Partition, replies),
			"position", m.Position.String(), "type", m.Type, "kind", p.Kind.String(), "attempts", p.attempts,
			"letter", DeadLetterID(c.set.owner, p.Topic, m.Position).String(), "error", reason)...)
	}
	for _, k := range c.transitions.released {
		l.log(log, lineReleased, append(keyAttrs(k.Topic, k.PartitionKey, k.Partition, replies), "since", k.Since)...)
	}
	for _, r := range c.transitions.stopped {
		l.log(log, lineStopped, "redrive", r.id.String(), "failed", r.failed)
	}
}

// keyAttrs identifies a key in a log message. reply means that the key orders the replies to commands.
func keyAttrs(topic, partitionKey string, partition int, reply bool) []any {
	attrs := []any{"partition", partition}
	if !reply && topic != "commands" || !mayBeCallKey(partitionKey) {
		attrs = append([]any{"sequence", partitionKey}, attrs...)
	}
	if topic != "" {
		attrs = append(attrs, "topic", topic)
	}
	return attrs
}

// mayBeCallKey reports whether a partition key may be the idempotency key of a saga's call, which is never logged.
// That key is a name-based UUID, and orders both the call's command and its reply.
func mayBeCallKey(partitionKey string) bool {
	id, err := uuid.Parse(partitionKey)
	return err == nil && id.Version() == 5
}

// Panic describes a recovered panic of user code. An error that was caused by a panic has the method Panic() *Panic.
type Panic struct {
	// Culprit names the code that panicked.
	Culprit string
	Value   any
	Stack   string
	// Origin is the part of Stack that is the same for a first attempt and a retry.
	Origin string
}

// PanicOf returns the panic that caused err, or nil. It tolerates errors whose methods panic.
func PanicOf(err error) *Panic {
	defer func() { _ = recover() }()
	var p interface{ Panic() *Panic }
	if errors.As(err, &p) {
		return p.Panic()
	}
	return nil
}

// LogPanic logs the stack if a panic caused f. For a retry it does so only if the panic has a new origin.
func (l *LogLimiter) LogPanic(log *slog.Logger, f Failure, attempt int) {
	p, m := PanicOf(f.Err), f.Message
	if p == nil || !l.addOrigin(p.Origin) && attempt != 1 {
		return
	}
	reply := m.Type == "daybook.command.reply"
	l.log(log, linePanicked, append(keyAttrs(f.Topic, m.PartitionKey, m.Partition, reply), "position", m.Position.String(), "type", m.Type,
		"attempt", attempt, "panic", oneLine(p.Culprit+": "+personal.Loggable(m.Data, safetext.DescribePanic(p.Value))), "stack", p.Stack)...)
}

// LogStack logs the stack if a panic caused err. It is for code that runs outside a consumer's batches.
func (l *LogLimiter) LogStack(log *slog.Logger, err error) {
	if p := PanicOf(err); p != nil {
		l.log(log, linePanicked, "panic", ReasonOf(err), "stack", p.Stack)
	}
}

// addOrigin remembers the origin of a panic and reports whether it is new.
func (l *LogLimiter) addOrigin(origin string) bool {
	h := fnv.New64a()
	h.Write([]byte(origin))
	sum := h.Sum64()
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.origins[sum]; known || len(l.origins) >= maxStacks {
		return false
	}
	if l.origins == nil {
		l.origins = map[uint64]struct{}{}
	}
	l.origins[sum] = struct{}{}
	return true
}

// ReasonOf returns the text of err for a log line, at most 500 bytes. It omits the value of a panic, which may contain
// a payload.
func ReasonOf(err error) string {
	if p := PanicOf(err); p != nil {
		return oneLine(p.Culprit + " panicked: " + safetext.DescribePanic(p.Value))
	}
	texts := retry.Chain(err) // tolerates methods that panic
	if len(texts) == 0 {
		return ""
	}
	return oneLine(texts[0])
}

// oneLine replaces control characters with spaces and truncates text to maxReason bytes.
func oneLine(text string) string {
	text = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || r == '\u2028' || r == '\u2029' {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(text, "\uFFFD"))
	return safetext.Truncate(text, maxReason)
}
