package main

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func newTestAPICheck(t *testing.T) *apiCheck {
	t.Helper()
	check, err := new(dev).newAPICheck(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return check
}

// The API check ignores changes to an internal type that exposedType does not list. The list must have each type that a
// public alias names, and those of its fields. Package archtest checks the signatures.
func TestAliasedTypesAreListed(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	const module = "github.com/daybook-go/daybook"
	d := new(dev)
	root := filepath.Join("..", "..")
	all, err := d.output(t.Context(), root, "go", "list", "-find", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "./...")
	if err != nil {
		t.Fatal(err)
	}
	var public []string
	for path := range strings.FieldsSeq(all) {
		if !strings.Contains(path+"/", "/internal/") {
			public = append(public, path)
		}
	}
	lines, err := d.output(t.Context(), root, append([]string{"go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}, public...)...)
	if err != nil {
		t.Fatal(err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(lines) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })

	exposed := map[*types.TypeName]string{} // with the alias that leads to each
	for _, path := range public {
		pkg, err := packages.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range pkg.Scope().Names() {
			if alias, ok := pkg.Scope().Lookup(name).(*types.TypeName); ok && alias.Exported() && alias.IsAlias() {
				collectInternal(alias.Type(), path+"."+name, exposed)
			}
		}
	}
	if len(exposed) == 0 {
		t.Error("found no exposed type, although daybook.Rehearsal is one")
	}
	for name, alias := range exposed {
		qualified := strings.TrimPrefix(name.Pkg().Path(), module) + "." + name.Name()
		if !exposedType.MatchString("- ." + qualified) {
			t.Errorf("%s exposes %s: add it to exposedType, or hide it", alias, qualified)
		}
	}
}

// collectInternal adds typ to found if it is internal, and then the types of its exported fields.
func collectInternal(typ types.Type, alias string, found map[*types.TypeName]string) {
	switch typ := types.Unalias(typ).(type) {
	case *types.Named:
		name := typ.Obj()
		if found[name] == "" && name.Pkg() != nil && strings.Contains(name.Pkg().Path(), "/internal/") {
			found[name] = alias
			collectInternal(typ.Underlying(), alias, found)
		}
	case *types.Struct:
		for field := range typ.Fields() {
			if field.Exported() || field.Embedded() {
				collectInternal(field.Type(), alias, found)
			}
		}
	case interface{ Elem() types.Type }: // a pointer, slice, array, map or channel
		collectInternal(typ.Elem(), alias, found)
	}
}
