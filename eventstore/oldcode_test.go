package eventstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

type (
	oldLine struct{ Cents int64 }
	oldSale struct {
		Buyer string `privacy:"subject"`
		Name  string `privacy:"personal"`
		Lines []oldLine
		By    map[string]*oldLine
	}
	newLine struct {
		Cents    int64
		Discount int64 `oldcode:"wait"`
	}
	newSale struct {
		Buyer string `privacy:"subject"`
		Name  string `privacy:"personal"`
		Lines []newLine
		By    map[string]*newLine
		Fee   int64   `oldcode:"wait"`
		Limit *int64  `oldcode:"wait"`
		Note  string  `oldcode:"ignore"`
		Gift  newLine `oldcode:"ignore"`
	}
	saleSubset struct{ Buyer string }
)

func TestOldCodeWaitsOnlyForAValueThatItNeeds(t *testing.T) {
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags} {
		current := eventstore.NewCatalog(eventstore.TypeOf[newSale]("sold", eventstore.EncodedAs(codec)))
		upcast.Of(eventstore.NewCatalog(eventstore.TypeOf[oldSale]("sold"))).Own()
		old := eventstore.NewCatalog(eventstore.TypeOf[oldSale]("sold")) // as a view with a catalog of its own
		subset := eventstore.NewCatalog(eventstore.TypeOf[saleSubset]("sold"))
		for _, test := range []struct {
			event newSale
			waits string
		}{
			{newSale{Lines: []newLine{{Cents: 1}}}, ""},
			{newSale{Note: "a", Gift: newLine{Discount: 1}}, ""},
			{newSale{Fee: 30}, "Fee"},
			{newSale{Buyer: "ann", Name: "Ann", Fee: 30}, "Fee"},
			{newSale{Limit: new(int64(0))}, "Limit"},
			{newSale{Lines: []newLine{{1, 0}, {2, 1}}}, "Lines.Discount"},
			{newSale{By: map[string]*newLine{"secret": {2, 1}, "none": nil}}, "By.Discount"},
		} {
			data, err := current.Encode(test.event)
			if err != nil {
				t.Fatal(err)
			}
			e := recorded(data)
			if got, err := current.Decode(e); err != nil || !reflect.DeepEqual(got, test.event) {
				t.Errorf("got %+v, %v, want %+v", got, err, test.event)
			}
			if _, err := subset.Decode(e); err != nil {
				t.Errorf("a subset of %+v: %v", test.event, err)
			}
			_, untyped := old.Decode(e)
			_, typed := eventstore.DecodeAs[oldSale](old, e)
			parts := upcast.Of(old)["sold"].ReadParts(codec, 1, e.Data, nil, func(string, string, any) {})
			for _, err := range []error{untyped, typed, parts} {
				if test.waits == "" && err != nil || test.waits != "" && !(errors.Is(err, eventstore.ErrNewerVersion) && strings.Contains(err.Error(), `"`+test.waits+`"`)) {
					t.Errorf("%s: %+v: got %v, want to wait for %q", codec.ContentType(), test.event, err, test.waits)
				}
			}
			now := shape.Set{Kind: shape.Event, Types: upcast.Of(current)}
			if problems := now.Survey().Add(now.Entries()[0], personal.Redacted(e.Data), true); len(problems) > 0 {
				t.Errorf("the writer cannot read %+v: %v", test.event, problems)
			}
		}
		plain, _ := codec.Marshal(newSale{Note: "a"})
		if e, err := current.Encode(newSale{Note: "a"}); err != nil || !bytes.Equal(e.Data, plain) {
			t.Errorf("got %q, %v, want the plain payload %q", e.Data, err, plain)
		}
	}
}

func TestNewFieldsNeedADeclaration(t *testing.T) {
	type (
		untagged struct{ Cents, Fee int64 }
		waits    struct {
			Cents int64
			Fee   int64 `oldcode:"wait"`
		}
		ignores struct {
			Cents int64
			Fee   int64 `oldcode:"ignore"`
		}
		nested struct {
			Cents int64
			More  untagged `oldcode:"ignore"`
		}
		aliased struct {
			Sum int64 `msgpack:"Sum,alias:Cents"`
		}
	)
	first, waiting, ignoring := shapesOf[[]oldLine](), shapesOf[[]waits](), shapesOf[[]ignores]()
	for name, test := range map[string]struct {
		earlier []shape.Set
		now     shape.Set
		want    string
	}{
		"new type":         {nil, shapesOf[[]untagged](), ""},
		"untagged":         {[]shape.Set{first}, shapesOf[[]untagged](), `field "V.Fee" of`},
		"another codec":    {[]shape.Set{first}, shapesOf[[]untagged](eventstore.EncodedAs(eventstore.JSON)), `field "V.Fee" of`},
		"new stored name":  {[]shape.Set{first}, shapesOf[[]aliased](), `field "V.Sum" of`},
		"wait":             {[]shape.Set{first}, waiting, ""},
		"ignore":           {[]shape.Set{first}, ignoring, ""},
		"new struct":       {[]shape.Set{first}, shapesOf[[]nested](), ""},
		"new version":      {[]shape.Set{first}, shapesOf[[]untagged](eventstore.DropField(1, "V.Gone")), ""},
		"earlier field":    {[]shape.Set{first, shapesOf[[]untagged]()}, shapesOf[[]untagged](), ""},
		"wait is dropped":  {[]shape.Set{first, waiting}, shapesOf[[]untagged](), "no longer says"},
		"wait then ignore": {[]shape.Set{first, waiting, ignoring}, shapesOf[[]untagged](), ""},
		"recursive":        {[]shape.Set{shapesOf[shapeTree[oldLine]]()}, shapesOf[shapeTree[untagged]](), `field "V.Leaf.Fee" of`},
	} {
		var declared []shape.Entry
		for _, s := range test.earlier {
			declared = append(declared, throughJSON(t, s.Entries())...)
		}
		if got := (shape.Scope{Set: test.now}).Undeclared(declared...); (test.want == "") != (len(got) == 0) || !strings.Contains(fmt.Sprint(got), test.want) {
			t.Errorf("%s: got %v, want %q", name, got, test.want)
		}
		if got := (shape.Scope{Set: test.now, Partial: true}).Undeclared(declared...); len(got) > 0 {
			t.Errorf("%s: a consumer got %v", name, got)
		}
	}
	_, err := eventstore.Msgpack.Marshal(struct {
		Fee int64 `oldcode:"waits"`
	}{})
	wantText(t, fmt.Sprint(err), "field Fee", `oldcode:"waits"`, `oldcode:"ignore"`)
}
