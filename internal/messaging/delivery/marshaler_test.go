package delivery

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/messaging/broker"
	"github.com/daybook-go/daybook/outbox"
)

// The tests with Watermill's own components are in integration/watermill, because users would download their imports.

type (
	paidEuros  struct{ Euros int }
	paidCents  struct{ Cents int }
	paidMany   struct{ Cents []int }
	payerNamed struct {
		Payer string `privacy:"subject"`
		Name  string `privacy:"personal"`
	}
)

func paymentMarshaler() *outbox.Marshaler {
	paid := eventstore.TypeOf[paidCents]("paid", eventstore.RenamedFrom("settled"),
		eventstore.Upcast(1, func(e paidEuros) (paidCents, error) { return paidCents{100 * e.Euros}, nil }))
	split := func(e paidMany) (parts []any, _ error) {
		for _, cents := range e.Cents {
			parts = append(parts, paidCents{cents})
		}
		return parts, nil
	}
	return outbox.NewMarshaler(eventstore.NewCatalog(paid, eventstore.Retired("noted"),
		eventstore.Split(eventstore.TypeOf[paidMany]("batch"), split, paid), eventstore.TypeOf[payerNamed]("named")))
}

// relayed returns the message that a relay publishes for an event whose writer declares it with name and options.
func relayed[E any](t *testing.T, name string, event E, options ...eventstore.TypeOption) *message.Message {
	t.Helper()
	data, err := eventstore.NewCatalog(eventstore.TypeOf[E](name, options...)).Encode(event)
	if err != nil {
		t.Fatal(err)
	}
	m := typicalEvent()
	data.ID = m.ID
	m.EventData = data
	return newEncoder(testEpoch, "daybook").encode(m, at(0))
}

// handlePayments imitates an event processor that acknowledges other events, in a router that recovers panics.
func handlePayments(m *outbox.Marshaler, cents *[]int) message.HandlerFunc {
	return func(msg *message.Message) (_ []*message.Message, err error) {
		defer func() {
			if p := recover(); p != nil {
				err = p.(error)
			}
		}()
		var e paidCents
		if m.NameFromMessage(msg) != m.Name(&e) {
			return nil, nil
		}
		if err := m.Unmarshal(msg, &e); err != nil {
			return nil, err
		}
		*cents = append(*cents, e.Cents)
		return nil, nil
	}
}

func TestMarshalerReadsOrRefusesEveryMessage(t *testing.T) {
	t.Parallel()
	m, enc := paymentMarshaler(), newEncoder(testEpoch, "daybook")
	must := func(msg *message.Message, err error) *message.Message {
		if err != nil {
			t.Fatal(err)
		}
		return msg
	}
	withHeader := func(name, value string) *message.Message {
		msg := relayed(t, "paid", paidEuros{1})
		msg.Metadata[name] = value
		return msg
	}
	truncated := func(msg *message.Message, length int) *message.Message {
		msg.Payload = msg.Payload[:length]
		return msg
	}
	for name, c := range map[string]struct {
		msg  *message.Message
		want []int
		err  string
	}{
		"upcast":          {msg: relayed(t, "paid", paidEuros{1}), want: []int{100}},
		"renamed":         {msg: relayed(t, "settled", paidEuros{2}), want: []int{200}},
		"JSON":            {msg: relayed(t, "paid", paidEuros{3}, eventstore.EncodedAs(eventstore.JSON)), want: []int{300}},
		"Kafka binding":   {msg: must(outbox.KafkaBinding(nil).(broker.Converter).Convert(relayed(t, "paid", paidEuros{4}))), want: []int{400}},
		"marshaled":       {msg: must(m.Marshal(paidCents{5})), want: []int{5}},
		"pointer":         {msg: must(m.Marshal(&paidCents{6})), want: []int{6}},
		"split in three":  {msg: relayed(t, "batch", paidMany{[]int{7, 7, 8}}), want: []int{7, 7, 8}},
		"split in one":    {msg: relayed(t, "batch", paidMany{[]int{9}}), want: []int{9}},
		"split in none":   {msg: relayed(t, "batch", paidMany{})},
		"retired":         {msg: relayed(t, "noted", paidEuros{1})},
		"unknown":         {msg: relayed(t, "other", paidEuros{1})},
		"head":            {msg: enc.encodeHead("ledger", 1, at(2), at(1))},
		"skip marker":     {msg: enc.encodeSkip(typicalEvent(), at(1))},
		"truncated":       {msg: truncated(relayed(t, "paid", paidEuros{1}), 3), err: "unmarshal message"},
		"empty":           {msg: truncated(relayed(t, "paid", paidEuros{1}), 0), err: "unmarshal message"},
		"truncated split": {msg: truncated(relayed(t, "batch", paidMany{[]int{1}}), 3), err: "unmarshal message"},
		"newer version":   {msg: withHeader(outbox.HeaderSchemaVersion, "3"), err: "newer"},
		"newer name":      {msg: relayed(t, "received", paidCents{1}, eventstore.RenamedFrom("paid")), err: "newer"},
		"unknown codec":   {msg: withHeader(outbox.HeaderDataContentType, "text/csv"), err: "no codec"},
		"missing part":    {msg: withHeader("daybook_part", "1"), err: "daybook_part"},
		"no type":         {msg: withHeader(outbox.HeaderType, ""), err: outbox.HeaderType},
		"foreign":         {msg: message.NewMessage("1", []byte("{}")), err: "is missing"},
	} {
		for _, middleware := range []bool{true, false} {
			var got []int
			handle := handlePayments(m, &got)
			if middleware {
				handle = m.Middleware(handle)
			} else if len(c.want) > 1 {
				c.want, c.err = nil, "add Marshaler.Middleware"
			}
			_, err := handle(c.msg)
			if !reflect.DeepEqual(got, c.want) || (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s, middleware %t: got %v, %v; want %v, %q", name, middleware, got, err, c.want, c.err)
			}
		}
	}
}

func TestMarshalerRefusesWrongGoTypes(t *testing.T) {
	t.Parallel()
	m := paymentMarshaler()
	for _, v := range []any{nil, (*paidCents)(nil), &paidEuros{}, paidMany{}} {
		if _, err := m.Marshal(v); err == nil {
			t.Errorf("Marshal accepted %#v", v)
		}
		if err := m.Unmarshal(relayed(t, "paid", paidEuros{1}), v); err == nil {
			t.Errorf("Unmarshal accepted %#v", v)
		}
	}
	defer func() {
		if text := fmt.Sprint(recover()); !strings.Contains(text, "paidEuros") {
			t.Errorf("Name panicked with %s, want the Go type", text)
		}
	}()
	m.Name(&paidEuros{})
}

func TestMarshalerRevealsNoPersonalValue(t *testing.T) {
	t.Parallel()
	event := payerNamed{Payer: "7", Name: "Ada Lovelace"}
	if _, err := paymentMarshaler().Marshal(event); err == nil || !strings.Contains(err.Error(), "unencrypted") {
		t.Errorf("Marshal: %v, want a refusal", err)
	}
	type renamed payerNamed
	cause := errors.New("cannot parse " + event.Name)
	m := outbox.NewMarshaler(eventstore.NewCatalog(eventstore.TypeOf[renamed]("named",
		eventstore.Upcast(1, func(payerNamed) (renamed, error) { return renamed{}, cause }))))
	if err := m.Unmarshal(relayed(t, "named", event), new(renamed)); !errors.Is(err, cause) || strings.Contains(err.Error(), event.Name) {
		t.Errorf("Unmarshal: %v, want the cause without its text", err)
	}
}
