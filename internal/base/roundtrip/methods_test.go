package roundtrip

import (
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// everyMethod has each method that this package knows.
type everyMethod struct{}

func (everyMethod) EncodeMsgpack()     {}
func (everyMethod) MarshalMsgpack()    {}
func (everyMethod) MarshalBinary()     {}
func (everyMethod) AppendBinary()      {}
func (everyMethod) MarshalJSONTo()     {}
func (everyMethod) AppendText()        {}
func (everyMethod) MarshalText()       {}
func (everyMethod) UnmarshalJSONFrom() {}
func (everyMethod) UnmarshalText()     {}
func (everyMethod) Scan()              {}

func (everyMethod) MarshalJSON() ([]byte, error) { return nil, nil }
func (everyMethod) UnmarshalJSON([]byte) error   { return nil }

// A new interface of the standard library can change how a type is stored. This test then fails until the method is in
// [Methods] and in the pairs of the codecs, or is known to have no effect.
func TestEveryMarshalInterfaceOfTheStandardLibraryIsKnown(t *testing.T) {
	known := []string{
		"UnmarshalBinary", // only the codecs need it
		// No codec uses gob or XML.
		"GobEncode", "GobDecode", "MarshalXML", "MarshalXMLAttr", "UnmarshalXML", "UnmarshalXMLAttr",
	}
	for m := EncodeMsgpack; m <= Scan; m <<= 1 {
		method, _ := methodByName(reflect.TypeFor[everyMethod](), m)
		known = append(known, method.Name)
	}
	files, err := exec.Command("go", "list", "-f", `{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}`, "encoding/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	encodes := regexp.MustCompile(`(?i)marshal|encode|decode|appender`)
	var found []string
	for path := range strings.Lines(string(files)) {
		if path = strings.TrimSpace(path); path == "" {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			spec, ok := node.(*ast.TypeSpec)
			if !ok || !spec.Name.IsExported() {
				continue
			}
			if iface, ok := spec.Type.(*ast.InterfaceType); ok {
				for _, method := range iface.Methods.List {
					if len(method.Names) > 0 && encodes.MatchString(spec.Name.Name+method.Names[0].Name) {
						found = append(found, method.Names[0].Name)
					}
				}
			}
		}
	}
	if !slices.Contains(found, "MarshalJSONTo") || !slices.Contains(found, "AppendText") {
		t.Fatalf("found only the methods %q", found)
	}
	for _, name := range found {
		if !slices.Contains(known, name) {
			t.Errorf("the standard library has an interface with the method %s, which the codecs do not know", name)
		}
	}
}

// The options of the tag are read as encoding/json reads them.
func TestInlinedAgreesWithTheEncoder(t *testing.T) {
	type inner struct{ City string }
	for _, tag := range []string{"", "Home", ",embed", ",embed ", ", embed", ",embedded", ",Embed", ",inline", ",omitempty,embed", ",embed:x", "Home,embed"} {
		f := reflect.StructField{Name: "Home", Type: reflect.TypeFor[inner](), Tag: reflect.StructTag(`json:"` + tag + `"`)}
		data, err := json.Marshal(reflect.Zero(reflect.StructOf([]reflect.StructField{f})).Interface())
		if inlined := JSONFieldOf(f).Inlined() != nil; err != nil || inlined != (string(data) == `{"City":""}`) {
			t.Errorf("%q: inlined is %v, but the JSON is %s, %v", tag, inlined, data, err)
		}
	}
}
