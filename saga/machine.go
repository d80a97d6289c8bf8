package saga

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/stored"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// reader is the part that machines share with reactors: the identity of a definition, and the events that it reads.
type reader struct {
	name    string
	version int
	catalog *eventstore.Catalog
	types   []string // sorted
}

// baseMachine is the common part of all machines. It has no type parameters; closures hold the typed code.
type baseMachine struct {
	reader
	kind      string
	starts    map[string]startPlan    // by event type
	keys      map[string][]untypedKey // by event type
	answers   map[string]bool         // the event types that are routed by causation ID
	stepNames []string                // the names of all steps, in order
	state     *upcast.Chain

	takesTimes bool // the definition computes a deadline or a timer

	routes       []flow.Route
	storedRoutes string // the value of [flow.RoutesExtra] for a new instance
}

type startPlan struct {
	source flow.KeySource
	key    *untypedKey
	second secondStart
	begin  func(any, *eventstore.RecordedEvent) (any, error)
}

func (m *reader) Name() string      { return m.name }
func (m *reader) Version() int      { return m.version }
func (m *baseMachine) Kind() string { return m.kind }
func (m *reader) Types() []string   { return m.types }

func (m *reader) Catalog() *eventstore.Catalog { return m.catalog }

func (m *reader) Decode(e eventstore.RecordedEvent) (any, error) { return m.catalog.Decode(e) }

func (m *baseMachine) Starts(e *eventstore.RecordedEvent, payload any) (string, bool, error) {
	start, ok := m.starts[e.Type]
	if !ok {
		return "", false, nil
	}
	key := e.ShortStream().ID
	if start.key != nil {
		var err error
		if key, err = start.key.of(payload, e); err != nil || key == "" {
			return "", false, err
		}
	}
	return key, true, flow.CheckKey(key)
}

func (m *baseMachine) Keys(e *eventstore.RecordedEvent, payload any) ([]string, error) {
	var found []string
	for _, k := range m.keys[e.Type] {
		key, err := k.of(payload, e)
		if err != nil {
			return nil, err
		}
		if key == "" || len(found) > 0 && found[len(found)-1] == key {
			continue
		}
		if err := flow.CheckKey(key); err != nil {
			return nil, err
		}
		found = append(found, key)
	}
	return found, nil
}

func (m *baseMachine) Answers(e *eventstore.RecordedEvent) bool { return m.answers[e.Type] }

func (m *baseMachine) startInstance(ref flow.Ref, in flow.Input) (*flow.Instance, error) {
	data, err := m.starts[in.Event.Type].begin(in.Payload, in.Event)
	if err != nil {
		return nil, err
	}
	i := newInstance(m.version, ref, in, data)
	if m.takesTimes {
		i.Extra[checksTimesExtra] = "1"
	}
	if m.storedRoutes != "" {
		i.Extra[flow.RoutesExtra] = m.storedRoutes
	}
	return i, nil
}

func newInstance(version int, ref flow.Ref, in flow.Input, data any) *flow.Instance {
	start := in.StoredEvent().ID
	return &flow.Instance{
		Ref: ref, Version: version, State: flow.Running, Data: data, Extra: map[string]string{}, StartedBy: start,
		Tenant: in.Event.Metadata.Tenant, CorrelationID: cmp.Or(in.Event.Metadata.CorrelationID, start.String()), StartedAt: flow.Instant(in.Now),
	}
}

func (m *baseMachine) Encode(i *flow.Instance) (data []byte, contentType string, steps []byte, err error) {
	data, err = stored.EncodeState(m.state, i.Data, i.Unknown)
	if err = cmp.Or(err, m.state.CheckWithheld(i.Data)); err != nil {
		return nil, "", nil, fmt.Errorf("saga: encode the state of %s: %w", i.Ref, err)
	}
	if steps, err = json.Marshal(flow.Progress{Steps: i.Steps, Extra: i.Extra, Plan: m.stepNames, Cause: i.Stuck.Cause}); err != nil {
		return nil, "", nil, fmt.Errorf("saga: encode the steps of %s: %w", i.Ref, err)
	}
	return data, stored.ContentType(m.state), steps, nil
}

func (m *baseMachine) Restore(i *flow.Instance, data []byte, contentType string, steps []byte) error {
	var p flow.Progress
	if err := json.Unmarshal(steps, &p); err != nil {
		return fmt.Errorf("saga: restore the steps of %s: %w", i.Ref, err)
	}
	state, unknown, err := stored.DecodeState(m.state, contentType, data)
	if err != nil {
		return fmt.Errorf("saga: %w of %s: %w", flow.ErrState, i.Ref, err)
	}
	i.Unknown = unknown
	if i.Data, i.Steps, i.Extra = state, p.Steps, p.Extra; i.Extra == nil {
		i.Extra = map[string]string{}
	}
	return nil
}

// newBaseMachine returns the common part of a machine. Call collectTypes after adding its answers and keys.
func newBaseMachine[S any](name string, version int, kind string, catalog *eventstore.Catalog, start Start[S]) baseMachine {
	m := baseMachine{
		reader: reader{name: name, version: version, catalog: catalog}, kind: kind,
		starts: map[string]startPlan{}, keys: map[string][]untypedKey{}, answers: map[string]bool{},
	}
	for _, on := range start.on {
		if eventType, ok := m.typeName(on.event); ok {
			m.starts[eventType] = startPlan{source: on.source, key: on.key, second: on.second, begin: func(payload any, e *eventstore.RecordedEvent) (any, error) {
				return on.begin(payload, e)
			}}
		}
	}
	return m
}

// typeName returns the stored name of an event type, and whether the catalog has the type.
func (m *reader) typeName(event reflect.Type) (string, bool) {
	if m.catalog == nil || event == nil {
		return "", false
	}
	return inner.Of(m.catalog).TypeName(event)
}

func (m *baseMachine) collectTypes() {
	types := maps.Clone(m.answers)
	for eventType := range m.starts {
		types[eventType] = true
	}
	for eventType := range m.keys {
		types[eventType] = true
	}
	m.types = slices.Sorted(maps.Keys(types))
}

func (*baseMachine) HasDeadline(*flow.Step) bool { return false }

func (*baseMachine) Mismatch(*flow.Instance) error { return nil }
