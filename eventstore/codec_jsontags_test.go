package eventstore_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/internal/codec"
)

type (
	SignupOrigin  struct{ Site string }
	SignupSession struct{ Cookie string }
	signupCard    struct {
		Last4 string `json:"last4"`
		PIN   string `json:"-"`
	}
	taggedSignup struct {
		SignupOrigin  `json:"origin"`
		SignupSession `json:"-"`
		Email         string `json:"email"`
		Password      string `json:"-"`
		Hash          string `json:"-" msgpack:"hash"`
		Cache         string `json:"cache" msgpack:"-"`
		Plan          string `json:"plan" msgpack:"Tier"`
		Note          string `json:",omitempty"`
		Roles         []int  `json:",omitzero"`
		Cards         []signupCard
	}
)

func newSignup() taggedSignup {
	return taggedSignup{
		SignupOrigin: SignupOrigin{"shop"}, SignupSession: SignupSession{"secret"}, Email: "a@example.com", Password: "secret",
		Hash: "h", Plan: "gold", Roles: []int{}, Cards: []signupCard{{"4242", "secret"}},
	}
}

func TestJSONTagsSelectAndNameStoredFields(t *testing.T) {
	t.Parallel()
	data, err := eventstore.MsgpackJSONTags.Marshal(newSignup())
	if err != nil {
		t.Fatal(err)
	}
	type object = map[string]any
	var got object
	if err := msgpack.Unmarshal(data, &got); err != nil {
		t.Fatal(err)
	}
	want := object{
		"origin": object{"Site": "shop"}, "email": "a@example.com", "hash": "h", "plan": "gold", "Roles": []any{},
		"Cards": []any{object{"last4": "4242"}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestJSONTagsCanBeSwitchedOnAndOff(t *testing.T) {
	t.Parallel()
	off := eventstore.NewCatalog(eventstore.TypeOf[taggedSignup]("signup"))
	on := eventstore.NewCatalog(eventstore.TypeOf[taggedSignup]("signup", eventstore.EncodedAs(eventstore.MsgpackJSONTags)))
	public := newSignup()
	public.Cookie, public.Password, public.Cards[0].PIN = "", "", ""
	for writer, want := range map[*eventstore.Catalog]taggedSignup{off: newSignup(), on: public} {
		data, err := writer.Encode(newSignup())
		if err != nil {
			t.Fatal(err)
		}
		// Earlier releases choose the codec by media type, and refuse one that they do not know.
		if writer == on && data.ContentType != "application/vnd.daybook.json-tags+msgpack" {
			t.Errorf("got content type %q, want the json-tags media type", data.ContentType)
		}
		for _, reader := range []*eventstore.Catalog{off, on} {
			if got, err := reader.Decode(eventstore.RecordedEvent{EventData: data}); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s: got %+v, %v, want %+v", data.ContentType, got, err, want)
			}
		}
	}
}

type extraInJSON struct {
	Extra string `json:"-"`
}

func (e extraInJSON) MarshalJSON() ([]byte, error) { return []byte(e.Extra), nil }

func TestJSONTagsRefuseAmbiguousFields(t *testing.T) {
	t.Parallel()
	type clash struct {
		A string `json:"B"`
		B string
	}
	for want, value := range map[string]any{`is stored as "B"`: clash{}, `msgpack:"Extra"`: extraInJSON{}} {
		if _, err := eventstore.MsgpackJSONTags.Marshal(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%T: got %v, want %s", value, err, want)
		}
	}
}

func TestIgnoredJSONTags(t *testing.T) {
	t.Parallel()
	signup := reflect.TypeFor[taggedSignup]()
	hidden, renamed := eventstore.Msgpack.(*codec.Msgpack).IgnoredJSONTags(signup)
	if !slices.Equal(hidden, []string{"Cookie", "Password", "Cards.PIN"}) || !slices.Equal(renamed, []string{"Email", "Cards.Last4"}) {
		t.Errorf("got hidden %q and renamed %q, want Cookie, Password, Cards.PIN and Email, Cards.Last4", hidden, renamed)
	}
	if hidden, renamed := eventstore.MsgpackJSONTags.(*codec.Msgpack).IgnoredJSONTags(signup); hidden != nil || renamed != nil {
		t.Errorf("with json tags: got hidden %q and renamed %q, want none", hidden, renamed)
	}
}

func TestFieldHiddenFromJSONMustSayWhetherItIsStored(t *testing.T) {
	type card struct {
		Number string `json:"-"`
	}
	type added struct{ Cards []card }
	func() {
		defer func() {
			if got := fmt.Sprint(recover()); !strings.Contains(got, "[Cards.Number]") || !strings.Contains(got, `msgpack:"Number"`) {
				t.Errorf("NewCatalog panicked with %q, want the field and its tag", got)
			}
		}()
		eventstore.NewCatalog(eventstore.TypeOf[added]("card.added"))
	}()

	type declared struct {
		Number string `json:"-" msgpack:"-"`
		Holder string `json:"-" msgpack:"Holder"`
	}
	e, err := eventstore.NewCatalog(eventstore.TypeOf[declared]("card.added")).Encode(declared{Number: "4111", Holder: "Ada"})
	if stored := string(e.Data); err != nil || strings.Contains(stored, "4111") || !strings.Contains(stored, "Ada") {
		t.Errorf("stored %q (error %v), want only the holder", stored, err)
	}
	eventstore.NewCatalog(eventstore.TypeOf[added]("card.added", eventstore.EncodedAs(eventstore.MsgpackJSONTags)))
}
