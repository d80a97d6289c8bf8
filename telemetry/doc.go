// Package telemetry reports an App's traces and metrics to OpenTelemetry.
//
//	app := daybook.New(pool, daybook.Config{Telemetry: telemetry.New(telemetry.Config{})})
//
// It uses only the OpenTelemetry API. The application sets up the SDK and its exporters.
//
// # Traces
//
// One request is one trace. An append stores its W3C trace context in the headers of its events. The relay, projections,
// inboxes, sagas and their commands continue that trace in any process, and follow its sampling decision. Handlers find
// their span in the context. No propagator has to be set. The baggage keys in [Config].Baggage travel the same way.
//
// These rules keep traces small:
//
//   - Work that starts over an hour after its cause begins a new trace, with a link to the old one. So does a timer of a
//     saga instance that is over an hour old.
//   - Projections and the relay record no span for an event without trace context or over an hour old, except when a
//     projection retries it. Rebuilds record none.
//   - Each consumer records about 32 spans for one append. The remaining events continue unsampled.
//
// Spans carry names, stream IDs, saga keys and correlation IDs. They never carry payloads, idempotency keys or error texts.
package telemetry
