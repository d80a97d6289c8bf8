package flow

import (
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/refusals"
)

// inputForm is the stored form of an input. Its tags must not change.
type inputForm struct {
	Cause   string     `msgpack:"cause,omitempty"`
	Event   *eventForm `msgpack:"event,omitempty"`
	ByKey   bool       `msgpack:"by_key,omitempty"`
	Origin  originForm `msgpack:"origin"`
	Reply   *replyForm `msgpack:"reply,omitempty"`
	Timer   string     `msgpack:"timer,omitempty"`
	Due     time.Time  `msgpack:"due,omitempty"`
	Earlier bool       `msgpack:"earlier,omitempty"`
}

type originForm struct {
	ID        string `msgpack:"id,omitempty"`
	Step      string `msgpack:"step,omitempty"`
	Direction string `msgpack:"direction,omitempty"`
	Intent    int    `msgpack:"intent,omitempty"`
}

type replyForm struct {
	Command     string          `msgpack:"command"`
	State       string          `msgpack:"state"`
	Code        string          `msgpack:"code,omitempty"`
	Reason      string          `msgpack:"reason"` // always written: an erasure redacts the first key of this name, which must not be in Result
	At          time.Time       `msgpack:"at"`
	Attempts    int             `msgpack:"attempts,omitempty"`
	ContentType string          `msgpack:"content_type,omitempty"`
	Result      []byte          `msgpack:"result,omitempty"`
	Failures    int             `msgpack:"failures,omitempty"`
	Effect      refusals.Effect `msgpack:"effect,omitempty"`
}

type eventForm struct {
	ID            string            `msgpack:"id"`
	Type          string            `msgpack:"type"`
	SchemaVersion int               `msgpack:"schema_version"`
	ContentType   string            `msgpack:"content_type"`
	Data          []byte            `msgpack:"data"`
	Flags         int32             `msgpack:"flags,omitempty"`
	Tenant        string            `msgpack:"tenant,omitempty"`
	Correlation   string            `msgpack:"correlation,omitempty"`
	Causation     string            `msgpack:"causation,omitempty"`
	Actor         string            `msgpack:"actor,omitempty"`
	Headers       map[string]string `msgpack:"headers,omitempty"`
	Category      string            `msgpack:"category"`
	Stream        string            `msgpack:"stream"`
	Version       int64             `msgpack:"version"`
	Position      int64             `msgpack:"position"`
	Partition     int               `msgpack:"partition"`
	PartitionKey  string            `msgpack:"partition_key"`
	RecordedAt    time.Time         `msgpack:"recorded_at"`
}

// EncodeInput returns the stored form of s. causation is the causation ID for the commands that the input will cause.
func EncodeInput(s Input, causation string) ([]byte, error) {
	f := inputForm{Cause: causation, ByKey: s.ByKey, Timer: s.Timer, Due: s.Due, Earlier: s.Earlier}
	if o := s.Origin; o.ID != uuid.Nil {
		f.Origin = originForm{o.ID.String(), o.Step, string(o.Direction), o.Intent}
	}
	switch {
	case s.Event != nil:
		f.Event = encodeEvent(s.Event)
	case s.Reply != nil:
		r := s.Reply
		f.Reply = &replyForm{r.Command.String(), string(r.State), r.Code, r.Reason, r.At, r.Attempts, r.ContentType, []byte(r.Result), r.Failures, r.Effect}
	}
	return eventstore.Msgpack.Marshal(f)
}

func encodeEvent(e *eventstore.RecordedEvent) *eventForm {
	m := e.Metadata
	return &eventForm{
		e.ID.String(), e.Type, e.SchemaVersion, e.ContentType, e.Data, int32(e.Flags), m.Tenant, m.CorrelationID, m.CausationID, m.Actor,
		m.Headers, e.Stream.Category, e.Stream.ID, int64(e.Version), e.Position.Ordinal(), e.Partition, e.PartitionKey, e.RecordedAt,
	}
}

func (f *eventForm) decode() (*eventstore.RecordedEvent, error) {
	id, err := uuid.Parse(f.ID)
	if err != nil {
		return nil, err
	}
	return &eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: id, Type: f.Type, SchemaVersion: f.SchemaVersion, ContentType: f.ContentType, Data: f.Data, Flags: eventstore.Flags(f.Flags),
			Metadata: eventstore.Metadata{
				Tenant: f.Tenant, CorrelationID: f.Correlation, CausationID: f.Causation, Actor: f.Actor, Headers: f.Headers,
			},
		},
		Stream: eventstore.StreamID{Category: f.Category, ID: f.Stream}, Version: eventstore.Version(f.Version),
		Position: eventstore.PositionAt(f.Position), Partition: f.Partition, PartitionKey: f.PartitionKey, RecordedAt: f.RecordedAt.UTC(),
	}, nil
}

// DecodeInput reverses [EncodeInput]. It does not decode an event's payload.
func DecodeInput(body []byte) (s Input, causation string, err error) {
	var f inputForm
	if err := eventstore.Msgpack.Unmarshal(body, &f); err != nil {
		return s, "", fmt.Errorf("saga: decode a buffered input: %w", err)
	}
	s = Input{ByKey: f.ByKey, Timer: f.Timer, Due: f.Due.UTC(), Earlier: f.Earlier}
	if o := f.Origin; o.ID != "" {
		s.Origin = Origin{Step: o.Step, Direction: Direction(o.Direction), Intent: o.Intent}
		s.Origin.ID, err = uuid.Parse(o.ID)
	}
	if r := f.Reply; r != nil && err == nil {
		s.Reply = &Reply{
			State: ReplyState(r.State), Code: r.Code, Reason: r.Reason, At: r.At.UTC(),
			Attempts: r.Attempts, ContentType: r.ContentType, Result: string(r.Result), Failures: r.Failures, Effect: r.Effect,
		}
		s.Reply.Command, err = uuid.Parse(r.Command)
	}
	if f.Event != nil && err == nil {
		s.Event, err = f.Event.decode()
	}
	return s, f.Cause, err
}
