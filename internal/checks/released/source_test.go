package released

import (
	"bytes"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// source holds the test files of one directory, and knows what each of their declarations needs.
type source struct {
	fset  *token.FileSet
	files []*sourceFile
	tests []*declaration // with the examples and fuzz targets
}

type sourceFile struct {
	name         string
	text         []byte
	syntax       *ast.File
	declarations []*declaration
}

// declaration is a top-level declaration other than an import.
type declaration struct {
	ast.Decl
	file    *sourceFile
	needs   []*declaration // what it names, and the methods of its types
	imports []string
}

var testName = regexp.MustCompile(`^(Test|Example|Fuzz)([^a-z]|$)`)

func parseTests(t *testing.T, dir string) *source {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	check(t, err)
	s := &source{fset: token.NewFileSet()}
	packages := map[string][]*sourceFile{}
	for _, name := range names {
		f := &sourceFile{name: filepath.Base(name), text: readFile(t, name)}
		f.syntax, err = parser.ParseFile(s.fset, name, f.text, parser.ParseComments|parser.SkipObjectResolution)
		check(t, err)
		for _, decl := range f.syntax.Decls {
			if group, ok := decl.(*ast.GenDecl); ok && group.Tok == token.IMPORT {
				continue
			}
			d := &declaration{Decl: decl, file: f}
			f.declarations = append(f.declarations, d)
			if testName.MatchString(d.name()) && d.name() != "TestMain" {
				s.tests = append(s.tests, d)
			}
		}
		s.files = append(s.files, f)
		packages[f.syntax.Name.Name] = append(packages[f.syntax.Name.Name], f)
	}
	for _, files := range packages {
		s.resolve(files)
	}
	return s
}

// resolve notes what the declarations of one package need. It uses only the scopes of the type checker, so it loads no
// import and ignores the errors. The selection therefore depends on the release alone, and a name that the working tree
// has lost fails in the compiler.
func (s *source) resolve(files []*sourceFile) {
	var syntax []*ast.File
	var all []*declaration
	for _, f := range files {
		syntax = append(syntax, f.syntax)
		all = append(all, f.declarations...)
	}
	config := types.Config{Importer: emptyPackages{}, Error: func(error) {}}
	pkg, _ := config.Check("tests", s.fset, syntax, nil)
	declarationOf := func(object types.Object) *declaration {
		return all[slices.IndexFunc(all, func(d *declaration) bool { return d.contains(object.Pos()) })]
	}
	for _, d := range all {
		for _, name := range unqualifiedNames(d.Decl) {
			scope, object := pkg.Scope().Innermost(name.Pos()).LookupParent(name.Name, name.Pos())
			if imported, ok := object.(*types.PkgName); ok {
				d.imports = append(d.imports, imported.Imported().Path())
			} else if scope == pkg.Scope() {
				needed := declarationOf(object)
				d.needs = append(d.needs, needed)
				if d.hasInReceiver(name) {
					needed.needs = append(needed.needs, d)
				}
			}
		}
	}
}

// unqualifiedNames returns the identifiers of node that can refer to a declaration or an import. It leaves out those
// that select or declare something.
func unqualifiedNames(node ast.Node) []*ast.Ident {
	var names, others []*ast.Ident
	for n := range ast.Preorder(node) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			others = append(others, n.Sel)
		case *ast.Field:
			others = append(others, n.Names...)
		case *ast.ValueSpec:
			others = append(others, n.Names...)
		case *ast.FuncDecl:
			others = append(others, n.Name)
		case *ast.AssignStmt:
			for _, left := range n.Lhs {
				if name, ok := left.(*ast.Ident); ok && n.Tok == token.DEFINE {
					others = append(others, name)
				}
			}
		case *ast.Ident:
			if !slices.Contains(others, n) {
				names = append(names, n)
			}
		}
	}
	return names
}

// emptyPackages imports packages that have a name and nothing else.
type emptyPackages struct{}

var majorVersion = regexp.MustCompile(`/v\d+$`)

func (emptyPackages) Import(importPath string) (*types.Package, error) {
	pkg := types.NewPackage(importPath, path.Base(majorVersion.ReplaceAllString(importPath, "")))
	pkg.MarkComplete()
	return pkg, nil
}

// name returns the name of a function, and "" for any other declaration.
func (d *declaration) name() string {
	if f, ok := d.Decl.(*ast.FuncDecl); ok && f.Recv == nil {
		return f.Name.Name
	}
	return ""
}

func (d *declaration) contains(pos token.Pos) bool { return d.Pos() <= pos && pos < d.End() }

func (d *declaration) hasInReceiver(name *ast.Ident) bool {
	f, ok := d.Decl.(*ast.FuncDecl)
	return ok && f.Recv != nil && name.Pos() < f.Recv.End()
}

func (d *declaration) isExample() bool { return strings.HasPrefix(d.name(), "Example") }

// runs reports whether go test runs the test. It only compiles an example without an output comment.
func (d *declaration) runs() bool {
	return !d.isExample() || slices.ContainsFunc(doc.Examples(d.file.syntax), func(e *doc.Example) bool {
		return "Example"+e.Name == d.name() && (e.Output != "" || e.EmptyOutput)
	})
}

// isQuoted reports whether the declaration overlaps a region, which is how a page quotes code.
func (d *declaration) isQuoted() bool {
	var start token.Pos
	for _, group := range d.file.syntax.Comments {
		for _, c := range group.List {
			if strings.HasPrefix(c.Text, "// region ") {
				start = c.Pos()
			} else if strings.HasPrefix(c.Text, "// endregion") && start < d.End() && d.Pos() < c.Pos() {
				return true
			}
		}
	}
	return false
}

// reach returns the roots and all that they need.
func reach(roots ...*declaration) []*declaration {
	reached := slices.Clone(roots)
	for i := 0; i < len(reached); i++ {
		for _, d := range reached[i].needs {
			if !slices.Contains(reached, d) {
				reached = append(reached, d)
			}
		}
	}
	return reached
}

// only returns the text of the files that the roots need, by name. Other declarations and their imports are blanked.
func (s *source) only(roots []*declaration) map[string][]byte {
	reached := reach(roots...)
	texts := map[string][]byte{}
	for _, f := range s.files {
		text := bytes.Clone(f.text)
		var imports []string
		for _, d := range f.declarations {
			if slices.Contains(reached, d) {
				imports = append(imports, d.imports...)
				texts[f.name] = text
			} else {
				s.blank(text, d)
			}
		}
		for _, spec := range f.syntax.Imports {
			if !slices.Contains(imports, importPath(spec)) && spec.Name.String() != "_" {
				s.blank(text, spec)
			}
		}
	}
	return texts
}

func (s *source) blank(text []byte, node ast.Node) {
	file := s.fset.File(node.Pos())
	for i := file.Offset(node.Pos()); i < file.Offset(node.End()); i++ {
		if text[i] != '\n' {
			text[i] = ' '
		}
	}
}

func importPath(spec *ast.ImportSpec) string { return strings.Trim(spec.Path.Value, `"`) }
