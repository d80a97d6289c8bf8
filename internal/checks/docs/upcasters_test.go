package docs

import "github.com/daybook-go/daybook/eventstore"

// These snippets are compiled but not run. ExampleUpcast and ExampleSplit in eventstore run similar catalogs.

func _() *eventstore.Catalog {
	// region upcast
	type PaidV2 struct{ Euros int64 }
	type Paid struct{ Cents int64 }
	events := eventstore.NewCatalog(eventstore.TypeOf[Paid]("fine.paid",
		eventstore.RenameField(1, "Amount", "Euros"),
		eventstore.Upcast(2, func(p PaidV2) (Paid, error) { return Paid{Cents: p.Euros * 100}, nil }),
	))
	// endregion
	return events
}

func _() *eventstore.Catalog {
	// region added
	type Withdrawn struct {
		Cents int64
		Fee   int64  `oldcode:"wait"`   // old code would compute a wrong balance
		Note  string `oldcode:"ignore"` // old code is right without it
	}
	// endregion
	return eventstore.NewCatalog(eventstore.TypeOf[Withdrawn]("account.withdrawn"))
}

func _() *eventstore.Catalog {
	// region split
	type Moved struct{ City, Phone string }
	type CityChanged struct{ City string }
	type PhoneChanged struct{ Phone string }
	city := eventstore.TypeOf[CityChanged]("customer.city-changed")
	phone := eventstore.TypeOf[PhoneChanged]("customer.phone-changed")
	events := eventstore.NewCatalog(city, phone,
		eventstore.Split(eventstore.TypeOf[Moved]("customer.moved"), func(m Moved) ([]any, error) {
			return []any{CityChanged{m.City}, PhoneChanged{m.Phone}}, nil
		}, city, phone))
	// endregion
	return events
}
