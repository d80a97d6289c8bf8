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
	on := eventstore.NewCatalog(eventstore.TypeOf[taggedSignup]("signup", eventstore.EncodedAs(eventstore.MsgpackJSONTags)))
	tagged, err := on.Encode(newSignup())
	// A reader chooses the codec by media type, and refuses one that it does not know.
	if err != nil || tagged.ContentType != "application/vnd.daybook.json-tags+msgpack" {
		t.Fatalf("got content type %q and the error %v, want the json-tags media type", tagged.ContentType, err)
	}
	untagged := eventstore.EventData{Type: "signup", ContentType: eventstore.Msgpack.ContentType()}
	if untagged.Data, err = eventstore.Msgpack.Marshal(newSignup()); err != nil {
		t.Fatal(err)
	}
	public := newSignup()
	public.Cookie, public.Password, public.Cards[0].PIN = "", "", ""
	for data, want := range map[*eventstore.EventData]taggedSignup{&untagged: newSignup(), &tagged: public} {
		if got, err := on.Decode(eventstore.RecordedEvent{EventData: *data}); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, want %+v", data.ContentType, got, err, want)
		}
	}

	type contact struct {
		Email string `json:"email"`
	}
	off := eventstore.NewCatalog(eventstore.TypeOf[contact]("signup"))
	if got, err := off.Decode(eventstore.RecordedEvent{EventData: tagged}); err != nil || got != (contact{"a@example.com"}) {
		t.Errorf("the default codec's catalog read %+v, %v, want the address", got, err)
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
