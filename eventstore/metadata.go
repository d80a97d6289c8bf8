package eventstore

import (
	"cmp"
	"context"
	"maps"
)

// Well-known header names. Headers are lower-case by convention.
const (
	// HeaderTraceparent is the W3C Trace Context header that identifies the trace in which an event was written.
	HeaderTraceparent = "traceparent"
	// HeaderTracestate is the W3C Trace Context header with vendor-specific trace data.
	HeaderTracestate = "tracestate"
)

// Metadata records the origin of an event. All fields are optional. Values are strings, because codecs and brokers
// would change the type of a number.
//
// Do not put secrets in metadata. It is not encrypted, every reader of the log can see it, and it appears in logs and
// consoles.
type Metadata struct {
	// Tenant is the customer or organization that the event belongs to. It separates data only in a store with
	// tenants; see daybook.Config.Tenants.
	Tenant string
	// CorrelationID identifies the whole business transaction. CausationID identifies the command or event that
	// directly caused this event.
	CorrelationID string
	CausationID   string
	// Actor is the person or program that sent the command.
	Actor string
	// Headers holds additional values, such as [HeaderTraceparent]. It is nil in a stored event without headers.
	Headers map[string]string
}

// Merge returns m with its empty fields filled from defaults. The result has the headers of both in a new map, and
// those of m take precedence.
func (m Metadata) Merge(defaults Metadata) Metadata {
	merged := Metadata{
		Tenant:        cmp.Or(m.Tenant, defaults.Tenant),
		CorrelationID: cmp.Or(m.CorrelationID, defaults.CorrelationID),
		CausationID:   cmp.Or(m.CausationID, defaults.CausationID),
		Actor:         cmp.Or(m.Actor, defaults.Actor),
	}
	if n := len(m.Headers) + len(defaults.Headers); n > 0 {
		merged.Headers = make(map[string]string, n)
		maps.Copy(merged.Headers, defaults.Headers)
		maps.Copy(merged.Headers, m.Headers)
	}
	return merged
}

func (m Metadata) validate(field string) error {
	for _, f := range [...]struct{ name, text string }{
		{"Tenant", m.Tenant}, {"CorrelationID", m.CorrelationID}, {"CausationID", m.CausationID}, {"Actor", m.Actor},
	} {
		if checkEventText("", f.text, maxMetadataText) != nil { // building the field's name allocates
			return checkEventText(field+".Metadata."+f.name, f.text, maxMetadataText)
		}
	}
	for name, value := range m.Headers {
		if err := checkEventText(field+".Metadata.Headers name", name, maxMetadataText); err != nil {
			return err
		}
		if err := checkEventText(field+".Metadata.Headers["+name+"]", value, maxHeaderText); err != nil {
			return err
		}
	}
	return nil
}

type metadataKey struct{}

// WithMetadata returns a copy of ctx that carries m. Every append with that context adds m to its events. Fields and
// headers of m override those already in ctx, and an event's own metadata overrides both.
func WithMetadata(ctx context.Context, m Metadata) context.Context {
	return context.WithValue(ctx, metadataKey{}, m.Merge(MetadataFrom(ctx)))
}

// MetadataFrom returns the metadata that [WithMetadata] stored in ctx, or the zero Metadata.
func MetadataFrom(ctx context.Context) Metadata {
	m, _ := ctx.Value(metadataKey{}).(Metadata)
	return m
}
