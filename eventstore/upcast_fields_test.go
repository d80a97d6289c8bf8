package eventstore_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	es "github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
)

type (
	bill struct {
		Total, Tax int64
		Top        *billLine
		Lines      []billLine
		ByName     map[string][]billLine
	}
	billLine struct {
		Price int64
		Parts []billLine
	}
	object = map[string]any
)

// storedBill returns a recorded event in the format of codec, but encodes it with an independent library.
func storedBill(t testing.TB, codec es.Codec, version int, payload any) es.RecordedEvent {
	t.Helper()
	data, err := msgpack.Marshal(payload)
	if codec == es.JSON {
		data, err = json.MarshalIndent(payload, "\r", "\t")
	}
	if err != nil {
		t.Fatal(err)
	}
	return recorded(es.EventData{Type: "bill", SchemaVersion: version, ContentType: codec.ContentType(), Data: data})
}

func billCatalog(opts ...es.TypeOption) *es.Catalog {
	return es.NewCatalog(es.TypeOf[bill]("bill", opts...))
}

func billChain(opts ...es.TypeOption) *upcast.Chain {
	return upcast.Of(billCatalog(opts...))["bill"].Chain
}

func TestUpcastFields(t *testing.T) {
	type steps = []es.TypeOption
	double := es.Upcast(1, func(b bill) (bill, error) { b.Total *= 2; return b, nil })
	cost, lines := []object{{"Cost": 3}}, []billLine{{Price: 3}}
	for name, test := range map[string]struct {
		steps  steps
		stored object
		want   bill
	}{
		"large integer":      {steps{es.RenameField(1, "Sum", "Total")}, object{"Sum": int64(9007199254740993)}, bill{Total: 9007199254740993}},
		"already renamed":    {steps{es.RenameField(1, "Sum", "Total")}, object{"Total": 1}, bill{Total: 1}},
		"swap":               {steps{es.RenameField(1, "Tax", "Total"), es.RenameField(1, "Total", "Tax")}, object{"Tax": 1, "Total": 2}, bill{Total: 1, Tax: 2}},
		"name reused":        {steps{es.DropField(1, "Tax")}, object{"Tax": `"}\`, "Total": 2}, bill{Total: 2}},
		"escaped name":       {steps{es.RenameField(1, `a\.<b`, "Tax")}, object{"a.<b": 1}, bill{Tax: 1}},
		"slice":              {steps{es.RenameField(1, "Lines[].Cost", "Lines.Price")}, object{"Lines": cost, "Top": nil}, bill{Lines: lines}},
		"map keys unchanged": {steps{es.RenameField(1, "ByName.Cost", "Price")}, object{"ByName": object{"Cost": cost}}, bill{ByName: map[string][]billLine{"Cost": lines}}},
		"recursive":          {steps{es.RenameField(1, "Top.Cost", "Price")}, object{"Top": object{"Cost": 1, "Parts": cost}}, bill{Top: &billLine{1, lines}}},
		"parent renamed":     {steps{es.RenameField(1, "Rows.Cost", "Price"), es.RenameField(1, "Rows", "Lines")}, object{"Rows": cost}, bill{Lines: lines}},
		"parent dropped":     {steps{es.RenameField(1, "Rows.Cost", "Fee"), es.DropField(2, "Rows")}, object{"Rows": cost}, bill{}},
		"with an upcaster":   {steps{double, es.RenameField(1, "Sum", "Total")}, object{"Sum": 2}, bill{Total: 4}},
		"after an upcaster":  {steps{double, es.RenameField(2, "Sum", "Total")}, object{"Sum": 2}, bill{Total: 4}},
	} {
		t.Run(name, func(t *testing.T) {
			eachCodec(t, func(t *testing.T, codec es.Codec) {
				got, dropped, err := billChain(test.steps...).Decode(codec, 1, storedBill(t, codec, 1, test.stored).Data)
				if err != nil || dropped != nil {
					t.Fatal(dropped, err)
				}
				compare(t, got, test.want)
			})
		})
	}
}

func TestUpcastFieldsOfSeveralCodecs(t *testing.T) {
	type tagged struct {
		Sum int `json:"total"`
	}
	c := es.NewCatalog(es.TypeOf[tagged]("bill", es.EncodedAs(es.JSON), es.RenameField(1, "Amount", "total")))
	for codec, name := range map[es.Codec]string{es.Msgpack: "Amount", es.JSON: "amount"} {
		compare(t, partsOf(t, c, storedBill(t, codec, 1, object{name: 7}))[0].Payload, tagged{7})
	}
}

func TestUpcastRefusesTwoValuesForOneField(t *testing.T) {
	eachCodec(t, func(t *testing.T, codec es.Codec) {
		_, err := billCatalog(es.RenameField(1, "Sum", "Total")).Decode(storedBill(t, codec, 1, object{"Sum": 1, "Total": 2}))
		wantText(t, fmt.Sprint(err), "field Total", "DropField")
	})
}

func TestUpcastReportsDroppedFields(t *testing.T) {
	many := object{"Last": 1}
	for i := range 200 {
		many[fmt.Sprint("F", i)] = 0
	}
	eachCodec(t, func(t *testing.T, codec es.Codec) {
		report := func(payload object) map[string]bool {
			_, dropped, err := billChain(es.DropField(1, "Declared")).Decode(codec, 1, storedBill(t, codec, 1, payload).Data)
			if err != nil {
				t.Fatal(err)
			}
			zero := map[string]bool{}
			for _, d := range dropped {
				zero[d.Path] = d.Zero
			}
			return zero
		}
		compare(t, report(object{"Declared": 1, "Note": "", "Rate": 0.0, "Lines": []object{{"Cost": 0}, {"Cost": 1}, {"Cost": 0}}}),
			map[string]bool{"Note": true, "Rate": true, "Lines.Cost": false})
		got := report(many)
		if zero, listed := got["Last"]; len(got) != 64 || zero || !listed {
			t.Errorf("a full report must include the lost value: %v", got)
		}
	})
}

func TestUpcastWarnsOnceWithoutData(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for _, codec := range codecs {
		var logged bytes.Buffer
		log.SetOutput(&logged)
		c := billCatalog()
		partsOf(t, c, storedBill(t, codec, 1, object{"Total": 1}))
		compare(t, logged.String(), "")
		e := storedBill(t, codec, 1, object{
			"Note": "secret", "secret@example.com": 1, "Top": object{"secret": 1}, "ByName": object{"secret": []object{{"Price": 1, "Cost": 1}}},
		})
		if _, err := es.DecodeAs[bill](c, e); err != nil {
			t.Fatal(err)
		}
		wantText(t, logged.String(), "type=bill", "Note", "ByName.Cost", "Top.*", "DropField")
		partsOf(t, es.Join(c), e)
		if text := logged.String(); strings.Count(text, "\n") != 1 || strings.Contains(text, "secret") {
			t.Errorf("want one log line without payload data, got: %s", text)
		}
	}
}

// The test generates each history backwards from the current fields, so it knows the expected field of every stored
// value.
func TestUpcastRandomFieldHistories(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		const current = 5
		names := []string{"Total", "Tax", "A", "B", "C", "D"}
		// For each version: stored name -> current name, or "" if the field is dropped.
		history := map[int]map[string]string{current: {"Total": "Total", "Tax": "Tax"}}
		var steps []es.TypeOption
		for version := current - 1; version > 0; version-- {
			random.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
			history[version], steps = map[string]string{names[0]: ""}, append(steps, es.DropField(version, names[0]))
			for i, later := range slices.Sorted(maps.Keys(history[version+1])) {
				if random.IntN(5) == 0 {
					continue // the next version added this field
				}
				history[version][names[i+1]] = history[version+1][later]
				if names[i+1] != later {
					steps = append(steps, es.RenameField(version, names[i+1], later))
				}
			}
		}
		chain := billChain(steps...)
		for version, fields := range history {
			stored, want := object{}, map[string]int64{}
			for name, currentName := range fields {
				value := int64(slices.Index(names, name) + 1)
				stored[name], want[currentName] = value, value
				if got, kept := chain.FieldAt(es.Msgpack, version, []string{name}); got != currentName || kept != (currentName != "") {
					t.Fatalf("seed %d, version %d: %s becomes %q, want %q", seed, version, name, got, currentName)
				}
			}
			for _, codec := range codecs {
				got, dropped, err := chain.Decode(codec, version, storedBill(t, codec, version, stored).Data)
				if err != nil || dropped != nil || !reflect.DeepEqual(got, bill{Total: want["Total"], Tax: want["Tax"]}) {
					t.Fatalf("seed %d, version %d: got %+v, %v, %v, want %v", seed, version, got, dropped, err, want)
				}
			}
		}
	}
}

// FuzzUpcastFields compares decoding with renames to a plain decoding into the old struct.
func FuzzUpcastFields(f *testing.F) {
	type oldBill struct {
		Total  int64     `msgpack:"Tax" json:"Tax"`
		Tax    int64     `msgpack:"Total" json:"Total"`
		Top    *billLine `msgpack:"-" json:"-"`
		Lines  []billLine
		ByName map[string][]billLine
	}
	chain := billChain(es.RenameField(1, "Tax", "Total"), es.RenameField(1, "Total", "Tax"), es.DropField(1, "Top"), es.DropField(1, "Lines.Note"))
	lines := []object{{"Price": 1, "Note": `"<\`, "Parts": []any{nil, object{"x": 1.5}}}}
	for _, codec := range codecs {
		f.Add(storedBill(f, codec, 1, object{"Tax": 1, "total": 2, "Top": true, "Lines": lines, "ByName": object{"k": lines}, "<": []byte{}}).Data)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, codec := range codecs {
			var old oldBill
			var current bill
			errs := []error{codec.Unmarshal(data, &old), codec.Unmarshal(data, &current)}
			for i, want := range []bill{bill(old), current} {
				got, _, err := chain.Decode(codec, i+1, data)
				if i == 0 && strings.Contains(fmt.Sprint(err), "two stored fields") {
					continue
				}
				if (err == nil) != (errs[i] == nil) || err == nil && !reflect.DeepEqual(got, want) {
					t.Fatalf("%s version %d: got %+v, %v, want %+v, %v", codec.ContentType(), i+1, got, err, want, errs[i])
				}
			}
		}
	})
}

func FuzzUpcastParts(f *testing.F) {
	c := feeCatalog()
	for _, codec := range codecs {
		f.Add(1, storedAs(f, codec, "", 1, openedWithFee{"ann", 5}).Data)
	}
	f.Fuzz(func(t *testing.T, version int, data []byte) {
		for _, name := range c.StoredTypes() {
			for _, codec := range codecs {
				parts, err := c.DecodeAll(recorded(es.EventData{Type: name, SchemaVersion: version, ContentType: codec.ContentType(), Data: data}))
				if _, typed := errors.AsType[*es.DecodeError](err); err != nil && (!typed || parts != nil) {
					t.Fatalf("%s: %v, %v", name, parts, err)
				}
				for _, part := range parts {
					if again, err := c.Encode(part.Payload); err != nil || again.Type != part.Type {
						t.Fatalf("%s: %+v is not a current event: %v", name, part, err)
					}
				}
			}
		}
	})
}
