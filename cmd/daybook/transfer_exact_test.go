package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

// migrateInvoices lets a release whose only event has the type E record its shapes.
func migrateInvoices[E any](s transferStore) {
	livetest.Check(s.t, apptest.New(s.t, s.pool, func(app *daybook.App) {
		daybook.Aggregate(app, aggregate.Define("invoice", func(n int, _ E) int { return n + 1 }, eventstore.NewCatalog(eventstore.TypeOf[E]("invoice.sent"))))
	}).Migrate(s.t.Context()))
}

func TestImportRefusesWhatWouldBeMisread(t *testing.T) {
	t.Parallel()
	type sent struct {
		Cents  int64
		Note   string `json:",omitempty"`
		Due    *time.Time
		Lines  []struct{ Count int }
		Rates  map[string]float64
		Corner *[2]int
		Gaps   []*int
	}
	s := newTransferStore(t)
	migrateInvoices[sent](s)
	line := func(data string) string { return eventLine("invoice-1", "invoice.sent", data) }
	binary := func(data string) string {
		return strings.NewReplacer("purse.filled", "invoice.sent", "purse", "invoice").Replace(binaryLine("application/msgpack", data))
	}
	for text, want := range map[string]string{
		line(`{"Cents":null}`):                           `has null in field "Cents"`,
		line(`{"Cents":1,"Note":null}`):                  `has null in field "Note"`,
		line(`{"Cents":1,"Lines":[null]}`):               `has null in field "Lines"`,
		line(`{"Cents":1,"Lines":[{"Count":null}]}`):     `has null in field "Lines.Count"`,
		line(`{"Cents":1,"Rates":{"SECRET":null}}`):      `has null in field "Rates"`,
		line(`{"Cents":1,"Due":"2024-03-01 09:30:00Z"}`): `needs a time such as "2006-01-02T15:04:05+01:00" in field "Due"`,
		line(`{}`): `lacks a value in field "Cents"`,
		line(`{"Cents":1,"Lines":[{"Count":1},{}]}`):          `lacks a value in field "Lines.Count"`,
		line(`{"Cents":1,"Corner":[1]}`):                      `lacks a value in field "Corner"`,
		line(`{"Cents":1,"cents":2}`):                         `has a second value for a field in "cents"`,
		binary("\xc0"):                                        `is null or damaged`,
		binary("\x81\xa5Cents"):                               `is null or damaged`,
		binary("\x82\xa5Cents\x01\xa5Cents\x02"):              `has a second value`,
		eventLine("Invoice-1", "invoice.sent", `{"Cents":1}`): `does not load the category "Invoice"`,
	} {
		if got := s.fail(line(`{"Cents":0}`)+text, "import", "-"); !strings.HasPrefix(got, "line 2: ") || !strings.Contains(got, want) || strings.Contains(got, "SECRET") {
			t.Errorf("%s: got %q, want line 2 and %q", text, got, want)
		}
	}
	timed := eventLine("invoice-1", "invoice.sent", `{"Cents":1}`, `"recorded_at":"2024-03-01T09:30:00Z"`)
	wantContains(t, s.fail(line(`{"Cents":1}`)+timed, "import", "-"), "line 1: recorded_at is missing")

	// An exported event may be older than a field.
	wantContains(t, s.run(eventLine("invoice-2", "invoice.sent", `{}`, `"position":7`), "import", "-"), "Imported 1 event")
	wantContains(t, s.run(timed+line(`{"Cents":1,"Due":null,"Lines":null,"Rates":null,"Corner":null,"Gaps":[null]}`), "import", "-"), "Imported 2 events")
}

func TestImportAcceptsNullOnceTheFieldIsAPointer(t *testing.T) {
	t.Parallel()
	s, file := newTransferStore(t), eventLine("invoice-1", "invoice.sent", `{"Cents":null}`)
	{
		type sent struct{ Cents int64 }
		migrateInvoices[sent](s)
	}
	wantContains(t, s.fail(file, "import", "-"), "use a pointer")
	type sent struct{ Cents *int64 }
	migrateInvoices[sent](s)
	wantContains(t, s.run(file, "import", "-"), "Imported 1 event")
}

func TestImportTakesALineUpToItsLimit(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	s := newTransferStore(t)
	lineOf := func(size int) string {
		const start = `{"stream":"a-1","type":"t","data":1`
		return fmt.Sprint(start, strings.Repeat(" ", size-len(start)-1), "}\r\n")
	}
	wantContains(t, s.fail(lineOf(96<<20+1), "import", "-"), "line 1: the text is longer than 96 MiB")
	wantContains(t, s.run(lineOf(96<<20), "import", "-"), "Imported 1 event")
}
