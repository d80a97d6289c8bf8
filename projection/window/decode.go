package window

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/control"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/projection"
)

const (
	maxKeyBytes = 1024
	maxUnix     = 253370764800 // 9999-01-01, in seconds
)

// Fold adds events of one type to their windows. Create it with [On].
type Fold[S any] struct {
	event  reflect.Type
	locate func(part) (string, time.Time)
	apply  func(S, part) (S, error)
	keyOf  func(eventstore.StreamID) string // returns the key of an event with a zero payload, for audits
}

// On returns the fold for events of type E. at returns the event's key and event time. fold adds the event to a
// window's value, which starts as the zero S; events arrive in log order. Both functions must be pure.
//
// A key is up to 1,024 bytes of UTF-8 without NUL, and may be empty. Times range from 1970 through 9998. An event
// outside these limits is stored as a [LateEvent].
func On[S, E any](at func(projection.Event[E]) (key string, t time.Time), fold func(S, projection.Event[E]) (S, error)) Fold[S] {
	if at == nil || fold == nil {
		return Fold[S]{}
	}
	return Fold[S]{
		event:  reflect.TypeFor[E](),
		locate: func(p part) (string, time.Time) { return at(typed[E](p)) },
		keyOf: func(stream eventstore.StreamID) string {
			key, _ := at(projection.Event[E]{Stream: stream})
			return key
		},
		apply: func(value S, p part) (S, error) { return fold(value, typed[E](p)) },
	}
}

// part is a decoded event, or one part of a split event.
type part struct {
	event   *eventstore.RecordedEvent
	id      uuid.UUID
	payload any
}

func typed[E any](p part) projection.Event[E] {
	e := p.event
	return projection.Event[E]{
		Payload: p.payload.(E), ID: p.id, Stream: e.ShortStream(), Version: e.Version, Position: e.Position, RecordedAt: e.RecordedAt, Metadata: e.Metadata,
	}
}

// item is one input of the engine: a part to fold, an invalid part or a control event.
type item[S any] struct {
	part
	index          int // of the event in its batch
	key            string
	at             int64
	fold           func(S, part) (S, error) // nil for invalid parts and control events
	invalid        string                   // a LateEvent.Reason
	flush, advance bool
}

// controlWrite returns the event that flushes the named projection, or else advances its event time.
func controlWrite(name string, flush bool, to time.Time) eventstore.Write {
	data := []byte(`{"flush":true}`)
	if !flush {
		data = fmt.Appendf(nil, `{"to":%d}`, time.Unix(min(max(to.Unix(), 0), maxUnix), int64(to.Nanosecond())).UnixMicro())
	}
	return eventstore.To(eventstore.NewStreamID(control.Category, name), eventstore.AnyVersion,
		eventstore.EventData{Type: control.Type, ContentType: "application/json", Data: data})
}

// decode appends the items of events to dst. The items point into events. The error is a [*consumer.EventError].
func (s *spec[S]) decode(dst []item[S], events []eventstore.RecordedEvent) (_ []item[S], err error) {
	dst = slices.Grow(dst, len(events))
	for i := range events {
		if dst, err = s.decodeEvent(dst, &events[i], i); err != nil {
			return nil, &consumer.EventError{Index: i, Err: err}
		}
	}
	return dst, nil
}

func (s *spec[S]) decodeEvent(dst []item[S], e *eventstore.RecordedEvent, index int) (_ []item[S], err error) {
	defer consumer.Recover(&err, "window: ", "decoding the event")
	if e.Type == control.Type {
		return s.decodeControl(dst, e, index)
	}
	if !slices.Contains(s.types, e.Type) {
		return dst, upcast.CheckReplaced(s.handled, e.Type, e.Metadata.Headers)
	}
	parts, err := s.Events.DecodeAll(*e)
	for _, p := range parts {
		if fold, ok := s.folds[reflect.TypeOf(p.Payload)]; ok {
			dst = append(dst, fold.item(part{e, p.ID, p.Payload}, index))
		}
	}
	return dst, err
}

func (f Fold[S]) item(p part, index int) item[S] {
	key, at := f.locate(p)
	it := item[S]{part: p, index: index, key: key, at: at.UnixMicro(), fold: f.apply}
	if len(key) > maxKeyBytes || !safetext.Valid(key) {
		it.key, it.fold, it.invalid = "", nil, reasonKey
	}
	if at.Unix() < 0 || at.Unix() >= maxUnix {
		it.at, it.fold, it.invalid = time.Time{}.UnixMicro(), nil, reasonTime
	}
	return it
}

func (s *spec[S]) decodeControl(dst []item[S], e *eventstore.RecordedEvent, index int) ([]item[S], error) {
	if e.ShortStream() != eventstore.NewStreamID(control.Category, s.Name) {
		return dst, nil
	}
	var payload struct {
		Flush bool  `json:"flush"`
		To    int64 `json:"to"`
	}
	if err := json.Unmarshal(e.Data, &payload); err != nil {
		return nil, fmt.Errorf("window: decode the control event: %w", err)
	}
	return append(dst, item[S]{part: part{event: e}, index: index, at: payload.To, flush: payload.Flush, advance: !payload.Flush}), nil
}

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

func (s *spec[S]) warnOnce(it *item[S], message string) {
	if _, logged := s.warnings.logged.LoadOrStore(message, true); !logged {
		cmp.Or(s.warnings.logger, slog.Default()).Warn(message, "consumer", s.Name, "type", it.event.Type, "position", it.event.Position.String())
	}
}
