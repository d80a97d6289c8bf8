package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// usableWithInternalTypes lists the functions that applications call although their signatures have an internal type.
var usableWithInternalTypes = map[string]string{
	"projection.Projection.ConsumerRef": "callers read the fields of the result",
	"projection.View.ConsumerRef":       "callers read the fields of the result",
}

// A function that needs an internal type only connects Daybook's packages, so applications must not see it.
func TestWiringIsNotExported(t *testing.T) {
	t.Parallel()
	names := exportedNames(t)
	var aliased []string
	for _, n := range names {
		if n.alias {
			aliased = append(aliased, n.internal...)
		}
	}
	excused := 0
	for _, n := range names {
		hidden := slices.DeleteFunc(n.internal, func(typ string) bool { return slices.Contains(aliased, typ) })
		switch {
		case len(hidden) == 0:
		case usableWithInternalTypes[n.name] != "":
			excused++
		default:
			t.Errorf("%s: %s needs %s: move it to an internal package or an inner.Part, or add a public alias of the type", n.file, n.name, hidden[0])
		}
	}
	if excused != len(usableWithInternalTypes) {
		t.Errorf("only %d entries of usableWithInternalTypes apply: remove the others", excused)
	}
}

// A name that has a replacement is removed, and the changelog gives the upgrade step.
func TestNothingIsDeprecated(t *testing.T) {
	t.Parallel()
	for _, n := range exportedNames(t) {
		if n.deprecation != "" {
			t.Errorf("%s: %s is deprecated: remove it, and name its replacement in the changelog", n.file, n.name)
		}
	}
}

// exportedName is a name of the public API.
type exportedName struct {
	file, name  string // such as "app.go" and "daybook.App.Send"
	deprecation string // its comment from "Deprecated:" on, or ""
	alias       bool
	internal    []string // the internal types in the signature of a function, or in an alias
}

// exportedNames returns the API of all public packages, including those of the integration module.
func exportedNames(t *testing.T) (names []exportedName) {
	t.Helper()
	for name, file := range parsePublic(t, func(name string) bool { return !strings.HasSuffix(name, "_test.go") }) {
		pkg := file.Name.Name
		if strings.HasPrefix(name, "integration/") {
			pkg = path.Dir(name) // its broker packages have the same names as those in outbox
		}
		add := func(owner string, id *ast.Ident, typ ast.Expr, alias bool, docs ...*ast.CommentGroup) {
			if id.IsExported() {
				names = append(names, exportedName{name, pkg + "." + owner + id.Name, deprecationOf(docs), alias, internalTypes(file, typ)})
			}
		}
		for _, d := range file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Recv == nil {
					add("", d.Name, d.Type, false, d.Doc)
				} else if receiver := firstName(d.Recv.List[0].Type); ast.IsExported(receiver) {
					add(receiver+".", d.Name, d.Type, false, d.Doc)
				}
			case *ast.GenDecl:
				for _, s := range d.Specs {
					switch s := s.(type) {
					case *ast.ValueSpec:
						for _, id := range s.Names {
							add("", id, nil, false, d.Doc, s.Doc)
						}
					case *ast.TypeSpec:
						if s.Assign.IsValid() {
							add("", s.Name, s.Type, true, d.Doc, s.Doc)
						} else {
							add("", s.Name, nil, false, d.Doc, s.Doc)
						}
						for _, member := range members(s) {
							for _, id := range member.Names {
								add(s.Name.Name+".", id, nil, false, member.Doc)
							}
						}
					}
				}
			}
		}
	}
	return names
}

// parsePublic parses the selected Go files of the public packages. The keys are paths within the repository.
func parsePublic(t *testing.T, selects func(name string) bool) map[string]*ast.File {
	t.Helper()
	files := map[string]*ast.File{}
	err := fs.WalkDir(os.DirFS(root(t)), ".", func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && slices.Contains([]string{".git", "testdata", "internal", "examples", "cmd", "bench"}, e.Name()):
			return fs.SkipDir
		case strings.HasSuffix(name, ".go") && selects(name):
			files[name], err = parser.ParseFile(token.NewFileSet(), filepath.Join(root(t), name), nil, parser.ParseComments)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func deprecationOf(comments []*ast.CommentGroup) string {
	for _, comment := range comments {
		if _, rest, found := strings.Cut("\n\n"+comment.Text(), "\n\nDeprecated: "); found {
			return "Deprecated: " + rest
		}
	}
	return ""
}

// members returns the fields or interface methods of an exported type.
func members(s *ast.TypeSpec) []*ast.Field {
	if s.Name.IsExported() {
		switch typ := s.Type.(type) {
		case *ast.StructType:
			return typ.Fields.List
		case *ast.InterfaceType:
			return typ.Methods.List
		}
	}
	return nil
}

// firstName returns the first identifier in e. For a receiver, that is the name of its type.
func firstName(e ast.Expr) string {
	for n := range ast.Preorder(e) {
		if id, ok := n.(*ast.Ident); ok {
			return id.Name
		}
	}
	return ""
}

// internalTypes returns the types of internal packages that e names, each as "import/path.Name". e may be nil.
func internalTypes(file *ast.File, e ast.Expr) (types []string) {
	if e == nil {
		return nil
	}
	for n := range ast.Preorder(e) {
		selector, ok := n.(*ast.SelectorExpr)
		if !ok {
			continue
		}
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, `"`)
			name := path.Base(imported)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			if name == firstName(selector.X) && strings.Contains(imported, "/internal/") {
				types = append(types, imported+"."+selector.Sel.Name)
			}
		}
	}
	return types
}
