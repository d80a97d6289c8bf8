package telemetry

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"go.opentelemetry.io/otel/baggage"

	"github.com/daybook-go/daybook/internal/app/instrument"
)

// Baggage is stored with every event, and clients can set it, so it is bounded.
const (
	maxBaggageKeys = 8
	// maxBaggageMember limits "key=value" after percent-encoding.
	maxBaggageMember = 256
)

// baggageKeys lists the baggage members that are stored with events. The zero value stores none.
type baggageKeys struct {
	keys   []string
	logger *slog.Logger
	warned *sync.Map // keys that had a value over the limit
}

func parseBaggageKeys(list string, logger *slog.Logger) (baggageKeys, error) {
	b := baggageKeys{logger: logger, warned: new(sync.Map)}
	for key := range strings.SplitSeq(list, ",") {
		if key = strings.TrimSpace(key); key == "" || slices.Contains(b.keys, key) {
			continue
		}
		if _, err := baggage.NewMember(key, ""); err != nil || strings.Contains(key, "*") || len(key) > maxBaggageMember/2 {
			return b, fmt.Errorf("telemetry: Config.Baggage: %q is not a baggage key: list whole keys, as in \"tenant.id,origin\"", key)
		}
		b.keys = append(b.keys, key)
	}
	if len(b.keys) > maxBaggageKeys {
		return b, fmt.Errorf("telemetry: Config.Baggage has %d keys: list at most %d, because every event stores them", len(b.keys), maxBaggageKeys)
	}
	return b, nil
}

// encode returns the W3C header of the listed members of ctx, without their properties.
func (b baggageKeys) encode(ctx context.Context) string {
	var members []string
	for _, key := range b.keys {
		found := baggage.FromContext(ctx).Member(key)
		member, err := baggage.NewMemberRaw(found.Key(), found.Value())
		if err != nil { // absent
			continue
		}
		if text := member.String(); len(text) <= maxBaggageMember {
			members = append(members, text)
		} else if _, warned := b.warned.LoadOrStore(key, true); !warned {
			b.logger.Warn("telemetry: a baggage value is too long and is not stored; shorten it", "key", key, "bytes", len(text), "limit", maxBaggageMember)
		}
	}
	return strings.Join(members, ",")
}

// parse returns the listed members in headers. It parses each separately, so that a malformed member does not lose the
// others.
func (b baggageKeys) parse(headers map[string]string) (listed baggage.Baggage) {
	if len(b.keys) == 0 {
		return listed
	}
	for text := range strings.SplitSeq(headers[instrument.HeaderBaggage], ",") {
		key, _, _ := strings.Cut(text, "=")
		if key = strings.TrimSpace(key); slices.Contains(b.keys, key) {
			one, _ := baggage.Parse(text)
			listed, _ = listed.SetMember(one.Member(key)) // unchanged if the member is malformed
		}
	}
	return listed
}

// replace gives the listed keys of ctx the values that they have in from. Other members stay.
func (b baggageKeys) replace(ctx context.Context, from baggage.Baggage) context.Context {
	all := baggage.FromContext(ctx)
	if len(b.keys) == 0 || all.Len()+from.Len() == 0 {
		return ctx
	}
	for _, key := range b.keys {
		all, _ = all.DeleteMember(key).SetMember(from.Member(key)) // only deletes if from lacks the key
	}
	return baggage.ContextWithBaggage(ctx, all)
}

// complete adds the listed members in headers that ctx lacks.
func (b baggageKeys) complete(ctx context.Context, headers map[string]string) context.Context {
	all := b.parse(headers)
	if all.Len() == 0 {
		return ctx
	}
	for _, member := range baggage.FromContext(ctx).Members() {
		all, _ = all.SetMember(member) // it is valid
	}
	return baggage.ContextWithBaggage(ctx, all)
}
