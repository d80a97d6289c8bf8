package eventstore_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/evolution/shape"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/testkit/decimaltest"
)

type (
	shaped[T any]    struct{ V T }
	shapeTree[T any] struct {
		Leaf T
		Kids []*shapeTree[T]
	}
	shapeSample struct {
		At     time.Time
		ID     uuid.UUID
		Price  decimaltest.Decimal
		ByID   map[uuid.UUID]*time.Time
		ByName map[string][]shaped[string]
		ByYear map[int]bool
		Tree   *shapeTree[string]
		Hash   [4]byte
		Raw    []byte
		Quoted int64 `json:",string"`
	}
)

var sampleOfShapes = shapeSample{
	At: time.Unix(1, 0).UTC(), ID: uuid.NameSpaceURL, Price: decimaltest.New(15, -1), ByID: map[uuid.UUID]*time.Time{uuid.NameSpaceDNS: nil},
	ByName: map[string][]shaped[string]{"secret": {{"secret"}}}, ByYear: map[int]bool{2020: true},
	Tree: &shapeTree[string]{"secret", []*shapeTree[string]{nil, {}}}, Raw: []byte{0xff}, Quoted: 7,
}

func shapesOf[T any](opts ...eventstore.TypeOption) shape.Set {
	return shape.Set{Kind: shape.Event, Types: upcast.Of(eventstore.NewCatalog(eventstore.TypeOf[shaped[T]]("e", opts...)))}
}

// throughJSON returns entries after a JSON round trip, as another process would read them. It fails the test if they
// contain payload data.
func throughJSON(t *testing.T, entries []shape.Entry) (read []shape.Entry) {
	t.Helper()
	data, err := json.Marshal(entries)
	if err != nil || json.Unmarshal(data, &read) != nil || strings.Contains(string(data), "secret") {
		t.Fatalf("got %s, %v, want valid JSON without payload data", data, err)
	}
	return read
}

// changeShape checks the change of a field's type from Old to New. The declared shape, the shape derived from a payload
// and the payload itself must each report a problem that contains want, or no problem if want is empty.
func changeShape[New, Old any](t *testing.T, value Old, want string, steps ...eventstore.TypeOption) {
	t.Helper()
	for _, codec := range []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags} {
		old, now := shapesOf[Old](eventstore.EncodedAs(codec)), shapesOf[New](steps...)
		data, err := codec.Marshal(shaped[Old]{value})
		if err != nil {
			t.Fatal(err)
		}
		before, after := old.Survey(), now.Survey()
		before.Add(old.Entries()[0], data, false)
		after.Add(old.Entries()[0], data, false)
		throughJSON(t, after.Entries())
		for source, problems := range map[string][]shape.Problem{
			"declared": now.Compare(throughJSON(t, old.Entries())...),
			"derived":  now.Compare(throughJSON(t, before.Entries())...),
			"payload":  after.Problems(),
		} {
			if got := fmt.Sprint(problems); !strings.Contains(got, want) || want == "" && len(problems) > 0 || strings.Contains(got, "secret") {
				t.Errorf("%s, %s: got %s, want %q", codec.ContentType(), source, got, want)
			}
		}
	}
}

func TestShapeChanges(t *testing.T) {
	t.Parallel()
	type (
		item struct{ SKU string }
		line struct {
			SKU string
			Qty int
		}
		renamed struct {
			SKU   string
			Count int
		}
		pinned struct {
			SKU   string
			Count int `msgpack:"Qty" json:"Qty"`
		}
	)
	one := line{"secret", 1}
	tree := shapeTree[*line]{Kids: []*shapeTree[*line]{{Leaf: &one}}}
	changeShape[shapeSample](t, sampleOfShapes, "")
	changeShape[*line](t, item{"secret"}, "")
	changeShape[pinned](t, one, "")
	changeShape[int64](t, uint32(1), "")
	changeShape[float64](t, float32(1.5), "")
	changeShape[[]int](t, [2]int{}, "")

	changeShape[[]renamed](t, []line{one}, `eventstore.RenameField(1, "V.Qty", "Count")`)
	changeShape[[]renamed](t, []line{one}, "", eventstore.RenameField(1, "V.Qty", "Count"))
	changeShape[[]renamed](t, []line{one}, `RenameField(2, "V.Qty", "Count")`, eventstore.DropField(1, "Other"))
	changeShape[map[string]item](t, map[string]line{"secret": one}, `eventstore.DropField(1, "V.Qty")`)
	changeShape[map[string]item](t, map[string]line{"secret": one}, "", eventstore.DropField(1, "V.Qty"))
	changeShape[shapeTree[renamed]](t, tree, `Leaf.Qty", "Count")`)
	changeShape[shapeTree[renamed]](t, tree, "", eventstore.RenameField(1, "V.Kids.Leaf.Qty", "Count"))

	const convert = "eventstore.Upcast(1, "
	changeShape[string](t, 1, convert)
	changeShape[int8](t, 300, convert)
	changeShape[uint64](t, -1, convert)
	changeShape[int64](t, 1.5, convert)
	changeShape[int64](t, sampleOfShapes.Price, convert)
	changeShape[time.Time](t, "secret", convert)
	changeShape[uuid.UUID](t, "secret", convert)
	changeShape[[1]int](t, [2]int{}, convert)
	changeShape[[]line](t, one, convert)
	changeShape[map[int]int](t, map[string]int{"secret": 1}, convert)
	changeShape[item](t, map[string]string{"secret": "a"}, `"V`)
	changeShape[item](t, map[string]string{"SKU": "a", "secret": "b"}, `"V`)

	toText := eventstore.Upcast(1, func(shaped[int]) (shaped[string], error) { return shaped[string]{}, nil })
	changeShape[string](t, 1, "", toText)
	changeShape[string](t, true, "which an Upcast reads version 1 into", toText)
}

func TestSurveyIsBounded(t *testing.T) {
	t.Parallel()
	survey := shapesOf[int]().Survey()
	for i := range 1000 {
		for _, name := range []string{"e", fmt.Sprint("unknown", i)} {
			survey.Add(shape.Entry{Name: name, ContentType: eventstore.JSON.ContentType()}, fmt.Appendf(nil, `{"F%d":1}`, i), false)
		}
	}
	if n := len(survey.Problems()); n != 150 {
		t.Errorf("%d problems, want 50 fields and 100 types", n)
	}
}

// Every shape that a survey derives from a payload must be compatible with the code that derived it.
func FuzzSurvey(f *testing.F) {
	set := shapesOf[shapeSample]()
	codecs := []eventstore.Codec{eventstore.Msgpack, eventstore.JSON, eventstore.MsgpackJSONTags}
	for _, codec := range codecs {
		data, err := codec.Marshal(shaped[shapeSample]{sampleOfShapes})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
		f.Add(data[:len(data)/2])
	}
	f.Add([]byte(`{"V":["map","string","@"]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		survey := set.Survey()
		for _, codec := range codecs {
			survey.Add(shape.Entry{Name: "e", ContentType: codec.ContentType()}, data, false)
		}
		if problems := set.Compare(throughJSON(t, survey.Entries())...); len(problems) > 0 {
			t.Fatal(problems)
		}
		if e := set.Entries()[0]; json.Unmarshal(data, e.Shape) == nil {
			set.Compare(e) // a damaged record must not panic
		}
	})
}
