package eventstore_test

import (
	"fmt"

	"github.com/daybook-go/daybook/eventstore"
)

func ExampleUpcast() {
	type PaidV2 struct{ Euros int64 }
	type Paid struct{ Cents int64 }
	events := eventstore.NewCatalog(eventstore.TypeOf[Paid]("fine.paid",
		eventstore.RenameField(1, "Amount", "Euros"),
		eventstore.Upcast(2, func(p PaidV2) (Paid, error) { return Paid{Cents: p.Euros * 100}, nil }),
	))

	paid, err := events.Decode(eventstore.RecordedEvent{EventData: eventstore.EventData{
		Type: "fine.paid", SchemaVersion: 1, ContentType: "application/json", Data: []byte(`{"Amount":35}`),
	}})
	fmt.Printf("%+v %v\n", paid, err)
	// Output: {Cents:3500} <nil>
}

func ExampleSplit() {
	type Moved struct{ City, Phone string }
	type CityChanged struct{ City string }
	type PhoneChanged struct{ Phone string }
	city := eventstore.TypeOf[CityChanged]("customer.city-changed")
	phone := eventstore.TypeOf[PhoneChanged]("customer.phone-changed")
	events := eventstore.NewCatalog(city, phone,
		eventstore.Split(eventstore.TypeOf[Moved]("customer.moved"), func(m Moved) ([]any, error) {
			return []any{CityChanged{m.City}, PhoneChanged{m.Phone}}, nil
		}, city, phone))

	parts, err := events.DecodeAll(eventstore.RecordedEvent{EventData: eventstore.EventData{
		Type: "customer.moved", ContentType: "application/json", Data: []byte(`{"City":"Oslo","Phone":"555"}`),
	}})
	if err != nil {
		fmt.Println(err)
	}
	for _, part := range parts {
		fmt.Println(part.Type, part.Payload)
	}
	// Output:
	// customer.city-changed {Oslo}
	// customer.phone-changed {555}
}
