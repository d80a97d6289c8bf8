package eventtable

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/roundtrip"
	"github.com/daybook-go/daybook/internal/evolution/shape"
)

type pinnedBase struct {
	ID   int `json:"id,string"`
	Note string
}

type PinnedPart struct{ Size int }

type pinnedTags struct {
	pinnedBase
	PinnedPart `json:"part"`
	Renamed    string `json:"name,omitempty"`
	Empty      []int  `json:",omitzero"`
	//lint:ignore SA5008 Applications may have stored a field with this tag.
	Dash   bool `json:"-,"`
	Hidden int  `json:"-"`
}

type pinnedShadow struct {
	pinnedBase
	Note int
}

type pinnedPrivate struct {
	*PinnedPart
	Shown  int
	secret int
}

// Digests, shapes and payloads are stored. A change of these texts breaks existing stores.
func TestFieldsOfStructsStayAsStored(t *testing.T) {
	t.Parallel()
	base := pinnedBase{ID: 7, Note: "inner"}
	for _, c := range []struct {
		value any
		want  string
	}{
		{pinnedTags{pinnedBase: base, PinnedPart: PinnedPart{3}, Empty: []int{}, Dash: true, Hidden: 5}, `
row: {"-":true,"Empty":[],"Note":"inner","id":7,"name":"","part":{"Size":3}} <nil>
digest of: struct "" (struct "Note" (string) "id" (int)) "-" (bool) "Empty" (slice of int) "name" (string) "part" (struct "Size" (int))
snapshot: 24072b2256dc23a0
"{\"id\":\"7\",\"Note\":\"inner\",\"part\":{\"Size\":3},\"Empty\":[],\"-\":true}" {"-":"bool","Empty":["list","int64"],"Note":"string","id":"text int64","name":"string","part":{"Size":"int64"}} <nil>
"\x85\xa2id\a\xa4Note\xa5inner\xa4part\x81\xa4Size\x03\xa5Empty\x90\xa1-\xc3" {"-":"bool","Empty":["list","int64"],"Note":"string","id":"int64","name":"string","part":{"Size":"int64"}} <nil>
"\x87\xa2ID\a\xa4Note\xa5inner\xa4Size\x03\xa7Renamed\xa0\xa5Empty\x90\xa4DashæHidden\x05" {"Dash":"bool","Empty":["list","int64"],"Hidden":"int64","ID":"int64","Note":"string","Renamed":"string","Size":"int64"} <nil>`},
		{pinnedShadow{base, 2}, `
row: {"Note":"inner","Note#2":2,"id":7} <nil>
digest of: struct "" (struct "Note" (string) "id" (int)) "Note" (int)
snapshot: 54f5ce577acd1be8
refused: type eventtable.pinnedShadow cannot be stored: field Note: is stored as "Note", like field Note: rename one of them with a tag
refused: type eventtable.pinnedShadow cannot be stored: field Note: is stored as "Note", like field Note: rename one of them with a tag
refused: type eventtable.pinnedShadow cannot be stored: field Note: is stored as "Note", like field Note: rename one of them with a tag`},
		{pinnedPrivate{&PinnedPart{3}, 4, 5}, `
row: {"PinnedPart":{"Size":3},"Shown":4} <nil>
digest of: struct "PinnedPart" (ptr of struct "Size" (int)) "Shown" (int)
snapshot: f94bd25489773bb9
refused: type eventtable.pinnedPrivate cannot be stored: field PinnedPart: embeds a pointer, so nil could not be distinguished from a zero struct: tag it 'json:"PinnedPart"'
field secret: is unexported, so its value would be lost: export it, or tag it 'json:"-"'; if it belongs to another package, use that package's type or an alias, so that its marshal methods apply
refused: type eventtable.pinnedPrivate cannot be stored: field PinnedPart: embeds a pointer, so nil could not be distinguished from a zero struct: tag it 'msgpack:",noinline"'
field secret: is unexported, so its value would be lost: export it, or tag it 'msgpack:"-"'; if it belongs to another package, use that package's type or an alias, so that its marshal methods apply
refused: type eventtable.pinnedPrivate cannot be stored: field PinnedPart: embeds a pointer, so nil could not be distinguished from a zero struct: tag it 'msgpack:",noinline"'
field secret: is unexported, so its value would be lost: export it, or tag it 'msgpack:"-"'; if it belongs to another package, use that package's type or an alias, so that its marshal methods apply`},
	} {
		typ := reflect.TypeOf(c.value)
		row, err := json.Marshal(newRenderer().render(reflect.ValueOf(c.value), 0))
		got := fmt.Sprintf("\nrow: %s %v\ndigest of: %s", row, err, describe(typ, map[reflect.Type]int{}))
		got += "\nsnapshot: " + roundtrip.NewVerifier(typ, "json").Shape()
		for _, codec := range []eventstore.Codec{eventstore.JSON, eventstore.MsgpackJSONTags, eventstore.Msgpack} {
			data, err := codec.Marshal(c.value)
			if err != nil {
				got += "\nrefused: " + strings.ReplaceAll(err.Error(), "`", "'")
				continue
			}
			stored, err := json.Marshal(shape.Of(codec, typ))
			got += fmt.Sprintf("\n%q %s %v", data, stored, err)
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", typ, got, c.want)
		}
	}
}
