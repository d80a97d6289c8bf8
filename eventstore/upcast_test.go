package eventstore_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/uuid"

	es "github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

type (
	feeV1 struct{ Euros int64 }
	feeV2 struct{ Cents int64 }
	fee   struct {
		Sum      int64
		Currency string
	}
	openedWithFee struct {
		Owner string
		Euros int64
	}
)

var (
	feeToCents    = es.Upcast(1, func(f feeV1) (feeV2, error) { return feeV2{f.Euros * 100}, nil })
	feeToCurrency = es.Upcast(2, func(f feeV2) (fee, error) { return fee{f.Cents, "EUR"}, nil })
	feeType       = es.TypeOf[fee]("fee", es.RenameField(3, "Amount", "Sum"), feeToCurrency, feeToCents, es.RenamedFrom("charge"))
	openedType    = es.TypeOf[accountOpened]("opened")
	combinedType  = es.TypeOf[openedWithFee]("combined", es.RenameField(1, "Name", "Owner"), es.RenamedFrom("both"))
)

func splitCombined(e openedWithFee) ([]any, error) {
	if e.Owner == "" {
		return nil, nil
	}
	return []any{accountOpened{e.Owner}, feeV1{e.Euros}, fee{1, "CHF"}}, nil
}

func feeCatalog() *es.Catalog {
	return es.NewCatalog(es.Split(combinedType, splitCombined, openedType, feeType), openedType, feeType, es.Retired("noted"))
}

func storedAs(t testing.TB, codec es.Codec, name string, version int, payload any) es.RecordedEvent {
	t.Helper()
	data, err := codec.Marshal(payload)
	if err != nil {
		t.Fatal(err)
	}
	return recorded(es.EventData{ID: uuid.UUID{1}, Type: name, SchemaVersion: version, ContentType: codec.ContentType(), Data: data})
}

func partsOf(t *testing.T, c *es.Catalog, e es.RecordedEvent) []es.Part {
	t.Helper()
	parts, err := c.DecodeAll(e)
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

func TestUpcastReadsEveryVersionAndName(t *testing.T) {
	type feeV3 struct {
		Amount   int64
		Currency string
	}
	c, want := feeCatalog(), fee{500, "EUR"}
	eachCodec(t, func(t *testing.T, codec es.Codec) {
		for version, payload := range []any{feeV1{5}, feeV1{5}, feeV2{500}, feeV3{500, "EUR"}, want} {
			for _, name := range []string{"fee", "charge"} {
				e := storedAs(t, codec, name, version, payload)
				plain, err := c.Decode(e)
				typed, typedErr := es.DecodeAs[fee](c, e)
				if err != nil || typedErr != nil || plain != want || typed.Payload != want {
					t.Errorf("%s version %d: Decode = %v, %v; DecodeAs = %v, %v; want 500 EUR", name, version, plain, err, typed.Payload, typedErr)
				}
				compare(t, partsOf(t, c, e), []es.Part{{Type: "fee", ID: e.ID, Payload: want}})
			}
		}
	})
}

func TestUpcastEncodesOnlyTheCurrentVersion(t *testing.T) {
	c := feeCatalog()
	if data, err := c.Encode(fee{}); err != nil || data.Type != "fee" || data.SchemaVersion != 4 {
		t.Errorf("Encode = %+v, %v, want type fee at version 4", data, err)
	}
	for _, old := range []any{feeV1{}, openedWithFee{}} {
		_, err := c.Encode(old)
		wantText(t, fmt.Sprint(err), "only reads older events", `"fee"`)
	}
}

func TestUpcastRefusesNewerVersions(t *testing.T) {
	for name, known := range map[string]int{"opened": 1, "fee": 4, "charge": 4, "combined": 2} {
		_, err := feeCatalog().DecodeAll(recorded(es.EventData{Type: name, SchemaVersion: known + 1, ContentType: "application/new"}))
		newer, ok := errors.AsType[*es.NewerVersionError](err)
		if !ok || !errors.Is(err, es.ErrNewerVersion) || *newer != (es.NewerVersionError{Stored: known + 1, Known: known}) {
			t.Errorf("%s: got %v, want a NewerVersionError with both versions", name, err)
		}
	}
}

func TestUpcastSplitsAndRetires(t *testing.T) {
	e := storedAs(t, es.JSON, "both", 1, struct {
		Name  string
		Euros int
	}{"ann", 5})
	c := es.Join(es.NewCatalog(feeType), feeCatalog(), feeCatalog())
	want := []es.Part{
		{Type: "opened", ID: e.ID, Payload: accountOpened{"ann"}},
		{Type: "fee", ID: uuid.NewSHA1(e.ID, []byte("\x00part/1")), Payload: fee{500, "EUR"}},
		{Type: "fee", ID: uuid.NewSHA1(e.ID, []byte("\x00part/2")), Payload: fee{1, "CHF"}},
	}
	compare(t, partsOf(t, c, e), want)
	compare(t, c.Types(), []string{"fee", "opened"})
	compare(t, c.StoredTypes("fee", "other"), []string{"both", "charge", "combined", "fee", "other"})
	compare(t, c.StoredTypes(), []string{"both", "charge", "combined", "fee", "noted", "opened"})

	for _, empty := range []es.RecordedEvent{storedAs(t, es.Msgpack, "combined", 2, openedWithFee{}), recorded(es.EventData{Type: "noted", SchemaVersion: 3})} {
		compare(t, len(partsOf(t, c, empty)), 0)
		_, err := c.Decode(empty)
		wantText(t, fmt.Sprint(err), "DecodeAll")
		_, err = es.DecodeAs[openedWithFee](c, empty)
		wantText(t, fmt.Sprint(err), "DecodeAll")
	}

	split := es.Split(combinedType, splitCombined, openedType, feeType)
	t.Run("a part is retired", func(t *testing.T) {
		compare(t, partsOf(t, es.NewCatalog(split, es.Retired("opened"), feeType), e), want[1:])
		compare(t, partsOf(t, es.NewCatalog(split, openedType, es.Retired("fee")), e), want[:1])
	})
	t.Run("a part is split", func(t *testing.T) {
		closed := es.TypeOf[accountClosed]("closed")
		twice := func(accountOpened) ([]any, error) { return []any{accountClosed{}, accountClosed{}}, nil }
		c := es.NewCatalog(split, es.Split(openedType, twice, closed), closed, feeType)
		compare(t, partsOf(t, c, e), append([]es.Part{
			{Type: "closed", ID: e.ID, Payload: accountClosed{}},
			{Type: "closed", ID: uuid.NewSHA1(e.ID, []byte("\x00part/0/1")), Payload: accountClosed{}},
		}, want[1:]...))
		compare(t, c.StoredTypes("closed"), []string{"both", "closed", "combined", "opened"})
	})
}

func TestUpcastFailuresNameTheEvent(t *testing.T) {
	cause := errors.New("no rate")
	old := es.TypeOf[feeV1]("old")
	for want, declared := range map[string]es.AnyEventType{
		"version 1: no rate":   es.TypeOf[feeV2]("old", es.Upcast(1, func(feeV1) (feeV2, error) { return feeV2{}, cause })),
		"panic: runtime error": es.TypeOf[feeV2]("old", es.Upcast(1, func(f feeV1) (feeV2, error) { return feeV2{1 / f.Euros}, nil })),
		"split: no rate":       es.Split(old, func(feeV1) ([]any, error) { return nil, cause }, openedType),
		"result 2 (<nil>)":     es.Split(old, func(feeV1) ([]any, error) { return []any{accountOpened{}, nil}, nil }, openedType),
		"not a declared part":  es.Split(old, func(feeV1) ([]any, error) { return []any{fee{}}, nil }, openedType),
	} {
		parts, err := es.NewCatalog(declared, openedType).DecodeAll(storedAs(t, es.Msgpack, "old", 1, feeV1{}))
		if _, ok := errors.AsType[*es.DecodeError](err); !ok || parts != nil {
			t.Fatalf("%s: got %v, %v, want no parts and a DecodeError", want, parts, err)
		}
		wantText(t, err.Error(), `"old"`, want)
	}
}

func TestUpcastDeclarationsAreValidated(t *testing.T) {
	type types = []es.AnyEventType
	feeWith := func(opts ...es.TypeOption) types { return types{es.TypeOf[fee]("fee", opts...)} }
	billWith := func(opts ...es.TypeOption) types { return types{es.TypeOf[bill]("bill", opts...)} }
	split := es.Split(combinedType, splitCombined, openedType)
	for want, declared := range map[string]types{
		"versions start at 1":               feeWith(es.DropField(0, "A")),
		"no step leads from version 1 to 2": feeWith(feeToCurrency),
		"both read version 1":               feeWith(feeToCents, feeToCents, feeToCurrency),
		"return eventstore_test.fee, or":    feeWith(feeToCents),
		"takes eventstore_test.feeV1":       feeWith(feeToCents, es.Upcast(2, func(feeV2) (feeV1, error) { return feeV1{}, nil })),
		"return eventstore_test.feeV2":      feeWith(es.Upcast(1, func(feeV1) (fee, error) { return fee{}, nil }), feeToCurrency),
		"the function is nil":               feeWith(es.Upcast[feeV1, fee](1, nil)),
		"is unexported":                     feeWith(es.Upcast(1, func(opaque) (fee, error) { return fee{}, nil })),
		"the old name first":                feeWith(es.RenameField(1, "Sum", "Amount")),
		"both change field":                 feeWith(es.RenameField(1, "A", "Sum"), es.DropField(1, "A")),
		"empty name":                        feeWith(es.DropField(1, "")),
		"not stored as named fields":        feeWith(es.DropField(1, "Sum.A")),
		"cannot rename fields":              feeWith(es.EncodedAs(customCodec{}), es.RenameField(1, "A", "Sum")),
		`RenamedFrom("fee")`:                feeWith(es.RenamedFrom("fee")),
		`no stored field "Line"`:            billWith(es.DropField(1, "Line.A")),
		"cannot move":                       billWith(es.RenameField(1, "A", "Top.Price")),
		"used in several places":            billWith(es.DropField(1, "Top.Price")),
		`RenamedFrom of "fee" and Retired`:  {feeType, es.Retired("charge")},
		"and Split":                         {combinedType, split, openedType},
		"pass it to NewCatalog too":         {split},
		"use Retired":                       {es.Split(combinedType, splitCombined)},
		"pass its TypeOf":                   {split, es.TypeOf[fee]("opened")},
		"no clear version":                  {split, es.TypeOf[accountOpened]("opened", es.Upcast(1, func(e accountOpened) (accountOpened, error) { return e, nil }))},
		"leads back":                        {split, es.Split(openedType, func(accountOpened) ([]any, error) { return nil, nil }, combinedType)},
		`Retired("")`:                       {es.Retired("")},
	} {
		t.Run(want, func(t *testing.T) { wantText(t, panicText(t, func() { es.NewCatalog(declared...) }), want) })
	}
	for want, declared := range map[string]types{"different upcasters": feeWith(), "or parts": {combinedType}, "registered twice": {es.Retired("fee")}} {
		wantText(t, panicText(t, func() { es.Join(feeCatalog(), es.NewCatalog(declared...)) }), want)
	}
}

func TestUpcastFingerprint(t *testing.T) {
	a, b := es.DropField(1, "A"), es.DropField(1, "B")
	with := func(opts ...es.TypeOption) upcast.Types {
		return upcast.Of(es.NewCatalog(es.TypeOf[fee]("fee", opts...), openedType))
	}
	compare(t, with().Fingerprint(), "")
	compare(t, with(a).Fingerprint("opened"), "")
	compare(t, with(a, b).Fingerprint(), with(b, a).Fingerprint())
	seen := map[string]bool{"": true}
	for i, types := range []upcast.Types{
		with(a), with(b), with(es.RenameField(1, "A", "Sum")), with(es.RenamedFrom("x")), with(feeToCents, feeToCurrency),
		upcast.Of(feeCatalog()), upcast.Of(es.NewCatalog(es.Retired("fee"), openedType)),
	} {
		if seen[types.Fingerprint()] {
			t.Errorf("catalog %d repeats the fingerprint %q", i, types.Fingerprint())
		}
		seen[types.Fingerprint()] = true
	}
}
