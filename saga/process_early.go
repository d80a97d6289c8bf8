package saga

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// overruledExtra plus the name of a step is the key in Instance.Extra of a success that has followed the step's early
// refusal. It is stored.
const overruledExtra = lateEventExtra + "overruled_"

// eventCopy is the stored form of an answer that arrived before its step started, and of the event of a [CallOn]. Its
// field names and JSON names must not change.
type eventCopy struct {
	ID           uuid.UUID         `json:"id"`
	Type         string            `json:"type"`
	Schema       int               `json:"schema"`
	ContentType  string            `json:"contentType"`
	Data         []byte            `json:"data"`
	Category     string            `json:"category"`
	Stream       string            `json:"stream"`
	Version      int64             `json:"version"`
	Position     int64             `json:"position"`
	Partition    int               `json:"partition"`
	PartitionKey string            `json:"partitionKey"`
	RecordedAt   time.Time         `json:"recordedAt"`
	Tenant       string            `json:"tenant,omitempty"`
	Correlation  string            `json:"correlation,omitempty"`
	Causation    string            `json:"causation,omitempty"`
	Actor        string            `json:"actor,omitempty"`
	Headers      map[string]string `json:"headers,omitempty"`
}

func copyEvent(e *eventstore.RecordedEvent) eventCopy {
	return eventCopy{
		ID: e.ID, Type: e.Type, Schema: e.SchemaVersion, ContentType: e.ContentType, Data: e.Data,
		Category: e.Stream.Category, Stream: e.ShortStream().ID, Version: int64(e.Version), Position: e.Position.Ordinal(),
		Partition: e.Partition, PartitionKey: e.PartitionKey, RecordedAt: e.RecordedAt,
		Tenant: e.Metadata.Tenant, Correlation: e.Metadata.CorrelationID, Causation: e.Metadata.CausationID,
		Actor: e.Metadata.Actor, Headers: e.Metadata.Headers,
	}
}

func encodeEarly(e *eventstore.RecordedEvent) (string, error) {
	text, err := json.Marshal(copyEvent(e))
	return string(text), err
}

func decodeEarly(text string) (*eventstore.RecordedEvent, error) {
	var k eventCopy
	if err := json.Unmarshal([]byte(text), &k); err != nil {
		return nil, fmt.Errorf("saga: decode an early answer: %w", err)
	}
	return k.recorded(), nil
}

func (k eventCopy) recorded() *eventstore.RecordedEvent {
	return &eventstore.RecordedEvent{
		EventData: eventstore.EventData{
			ID: k.ID, Type: k.Type, SchemaVersion: k.Schema, ContentType: k.ContentType, Data: k.Data,
			Metadata: eventstore.Metadata{
				Tenant: k.Tenant, CorrelationID: k.Correlation, CausationID: k.Causation, Actor: k.Actor, Headers: k.Headers,
			},
		},
		Stream:  eventstore.StreamID{Category: k.Category, ID: k.Stream},
		Version: eventstore.Version(k.Version), Position: eventstore.PositionAt(k.Position),
		Partition: k.Partition, PartitionKey: k.PartitionKey, RecordedAt: k.RecordedAt,
	}
}

// onEarlyAnswer handles an answer for a step that has not started. A running instance stores it for later.
func (t *transition) onEarlyAnswer(step *stepPlan, answer answerPlan, eventType string) error {
	if t.i.State == flow.Running {
		if !t.mayStoreEarly(step) {
			t.dropStray(step.name)
			return nil
		}
		return t.storeEarly(step, answer)
	}
	// The instance is compensating or has ended. If the external system did the work anyway, it must be undone.
	if answer.outcome != succeeded || t.i.State == flow.Completed || !step.undo.isSet() && !t.compensatesDespite(step) {
		t.ignore(step.name, eventType+", for a step that will not start")
		return nil
	}
	if err := t.fold(answer); err != nil {
		return err
	}
	t.note("late", step.name, eventType+", for a step that had not started")
	t.i.State = flow.Compensating
	t.appendDone(step)
	if t.compensatesDespite(step) {
		t.reportLatePivot(t.i.Step(step.name))
	}
	return t.undoNext()
}

// storeEarly keeps the input for a step that has not started. The first success or refusal decides the step, as it would
// if the step had started. A success that follows a refusal is kept for [transition.deliverOverruled].
func (t *transition) storeEarly(step *stepPlan, answer answerPlan) error {
	key, eventType := earlyExtra+step.name, t.in.Event.Type
	if before, ok := t.i.Extra[key]; ok {
		part, err := t.earlyAnswer(step, before)
		if err != nil {
			return err
		}
		switch first := step.answers[part.Event.Type].outcome; {
		case first == refused && answer.outcome == succeeded && t.i.Extra[overruledExtra+step.name] == "":
			key = overruledExtra + step.name
		case first != failed:
			t.ignore(step.name, eventType+", because "+part.Event.Type+" had already arrived before the step started")
			return nil
		}
	}
	text, err := encodeEarly(t.in.StoredEvent())
	if err != nil {
		return fmt.Errorf("saga: store early answer %q: %w", eventType, err)
	}
	t.i.Extra[key] = text
	t.note("answered", step.name, eventType+", stored until the step starts")
	return nil
}

// deliverOverruled follows a reaction. Once an early refusal has been used, the success that followed it is a late one,
// and is undone like any other.
func (t *transition) deliverOverruled() error {
	var names []string
	for key := range t.i.Extra {
		if name, ok := strings.CutPrefix(key, overruledExtra); ok && t.i.Extra[earlyExtra+name] == "" {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	step := *t.m.declared(slices.Min(names))
	step.name = slices.Min(names)
	part, err := t.lateSuccess(&step, t.i.Extra[overruledExtra+step.name])
	if err != nil {
		return err
	}
	stored, err := decodeEarly(t.i.Extra[overruledExtra+step.name])
	if err != nil {
		return err
	}
	delete(t.i.Extra, overruledExtra+step.name)
	in := t.in
	t.in = flow.Input{Now: in.Now, Event: part.Event, Stored: stored, Payload: part.Payload, ByKey: true}
	err = t.deliverAnswer(step.name)
	if t.in = in; err != nil {
		return err
	}
	return t.deliverOverruled()
}

// appendDone records a step as done although its command was never sent.
func (t *transition) appendDone(step *stepPlan) {
	t.i.Steps = append(t.i.Steps, flow.Step{Name: step.name, Kind: step.kind, State: flow.Done, Place: t.nextPlace(), BeganAt: t.now})
}

// takeEarly removes a step's stored early answer and applies it to the state. It returns the event type, which is empty
// if there is no such answer, and the outcome.
func (t *transition) takeEarly(step *stepPlan) (string, outcome, error) {
	text, ok := t.i.Extra[earlyExtra+step.name]
	if !ok {
		return "", 0, nil
	}
	delete(t.i.Extra, earlyExtra+step.name)
	part, err := t.earlyAnswer(step, text)
	if err != nil {
		return "", 0, err
	}
	answer := step.answers[part.Event.Type]
	t.i.Data, err = answer.fold(t.i.Data, part.Payload, part.Event)
	return part.Event.Type, answer.outcome, err
}

// earlyAnswer decodes a stored early answer. If the event was split, it returns the first part that is a success or a
// refusal, or else the last answer. Separate events follow the same rule.
func (t *transition) earlyAnswer(step *stepPlan, text string) (flow.EventPart, error) {
	return t.storedAnswer(step, text, succeeded, refused)
}

// lateSuccess decodes a success that was stored for an undo.
func (t *transition) lateSuccess(step *stepPlan, text string) (flow.EventPart, error) {
	return t.storedAnswer(step, text, succeeded)
}

// storedAnswer returns the first part of a stored event that has one of the wanted outcomes, or else its last answer.
func (t *transition) storedAnswer(step *stepPlan, text string, wanted ...outcome) (found flow.EventPart, err error) {
	e, err := decodeEarly(text)
	if err != nil {
		return found, err
	}
	parts, err := flow.Expand(t.m, e)
	if err != nil {
		return found, err
	}
	for _, part := range parts {
		answer, ok := step.answers[part.Event.Type]
		if ok && part.Split && answer.key != nil {
			if ok, err = t.isAddressed(part, step); err != nil {
				return found, err
			}
		}
		if ok {
			if found = part; slices.Contains(wanted, answer.outcome) {
				break
			}
		}
	}
	if found.Event == nil {
		err = fmt.Errorf("saga: %s: early answer %q is not an answer of step %q: raise Version when answers change", t.i.Ref, e.Type, step.name)
	}
	return found, err
}

// isAddressed reports whether the key of an event leads to this instance, and its item, if it has one, to the step.
func (t *transition) isAddressed(part flow.EventPart, step *stepPlan) (bool, error) {
	keys, err := t.m.Keys(part.Event, part.Payload)
	if err != nil || !slices.Contains(keys, tenancy.Trim(t.i.KeyTenant, t.i.Key)) {
		return false, err
	}
	name, hasItem, err := t.m.NamedItem(part)
	return !hasItem || name == step.name, err
}

// dropEarly drops the early answers of a step that is skipped.
func (t *transition) dropEarly(step *stepPlan, why string) {
	if step.child != nil || step.kind == flow.KindEach {
		t.dropEarlyStrays(step)
	}
	if _, ok := t.i.Extra[earlyExtra+step.name]; ok {
		delete(t.i.Extra, earlyExtra+step.name)
		t.note("ignored", step.name, "early answer dropped: "+why)
	}
}

// takeEarlySuccesses records the steps that have an early success as done, so that compensation undoes them.
func (t *transition) takeEarlySuccesses() error {
	for _, step := range t.seq.steps {
		if err := t.takeEarlySuccess(step); err != nil {
			return err
		}
	}
	return t.takeEarlyItems()
}

func (t *transition) takeEarlySuccess(step *stepPlan) error {
	eventType, outcome, err := t.takeEarly(step)
	if err != nil || outcome != succeeded {
		return err
	}
	t.note("answered", step.name, eventType+", which arrived before the step started")
	t.appendDone(step)
	if t.compensatesDespite(step) {
		t.reportLatePivot(t.i.Step(step.name))
	}
	return nil
}
