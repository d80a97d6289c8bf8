package wire

import (
	"fmt"
	"reflect"
	"testing"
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

// The lists of fields are stored with each view. A change of these texts breaks existing stores.
func TestFieldsOfStructsStayAsStored(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		value any
		want  string
	}{
		{pinnedTags{}, `
["c: object" "c.id: number" "c.note: string" "c.part: object" "c.part.size: number" "c.name: string" "c.empty[]: number" "c.-: boolean"]
unsupported: <nil>
lossy: c.Hidden: json:"-" would lose the field: remove the tag, or use a type without the field`},
		{pinnedShadow{}, `
["c: object" "c.id: number" "c.note: string" "c.note: number"]
unsupported: <nil>
lossy: c.pinnedBase.Note and c.Note have the same name in JSON, so data would be lost: give one another json tag`},
		{pinnedPrivate{secret: 1}, `
["c: object" "c.size: number" "c.shown: number"]
unsupported: c.secret: the field is unexported and would be lost: export it, or give wire.pinnedPrivate MarshalJSON and UnmarshalJSON
lossy: <nil>`},
	} {
		typ := reflect.TypeOf(c.value)
		check := checkJSON(typ, "c", true)
		got := fmt.Sprintf("\n%q\nunsupported: %v\nlossy: %v", Fields("c", typ), check.unsupported, check.lossy)
		if got != c.want {
			t.Errorf("%s: got %s, want %s", typ, got, c.want)
		}
	}
}
