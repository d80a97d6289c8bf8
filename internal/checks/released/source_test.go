package released

import (
	"go/ast"
	"go/build"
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
	name          string
	text          []byte
	syntax        *ast.File
	insidePackage bool // it is part of the package that it tests
	declarations  []*declaration
}

// declaration is a top-level declaration other than an import.
type declaration struct {
	ast.Decl
	file    *sourceFile
	needs   []*declaration // what it names, and the exported methods of its types
	methods []*declaration // the unexported methods of its types
	selects []string       // the names of the fields and methods that it selects, or lists in an interface
	imports []string
	// These say how it uses the package that it tests. An exported name is noted only if it is unqualified.
	usesExported, usesUnexported bool
}

var testName = regexp.MustCompile(`^(Test|Example|Fuzz)([^a-z]|$)`)

func parseTests(t *testing.T, dir string) *source {
	t.Helper()
	pkg, err := build.ImportDir(dir, 0)
	check(t, err)
	s := &source{fset: token.NewFileSet()}
	parse := func(names []string) (files []*sourceFile) {
		for _, name := range names {
			files = append(files, s.parseFile(t, filepath.Join(dir, name)))
		}
		return files
	}
	inside, outside := parse(pkg.TestGoFiles), parse(pkg.XTestGoFiles)
	s.files = slices.Concat(inside, outside)
	s.tests = slices.DeleteFunc(declarationsOf(s.files), func(d *declaration) bool { return !testName.MatchString(d.name()) || d.isSetup() })
	for _, f := range inside {
		f.insidePackage = true
	}
	if len(inside) > 0 {
		s.resolve(inside, parse(pkg.GoFiles))
	}
	s.resolve(outside, nil)
	markAddedExports(pkg.Name, inside, outside)
	return s
}

func (s *source) parseFile(t *testing.T, name string) *sourceFile {
	t.Helper()
	f := &sourceFile{name: filepath.Base(name), text: readFile(t, name)}
	var err error
	f.syntax, err = parser.ParseFile(s.fset, name, f.text, parser.ParseComments|parser.SkipObjectResolution)
	check(t, err)
	for _, decl := range f.syntax.Decls {
		if group, ok := decl.(*ast.GenDecl); !ok || group.Tok != token.IMPORT {
			f.declarations = append(f.declarations, &declaration{Decl: decl, file: f, selects: selectedNames(decl)})
		}
	}
	return f
}

func declarationsOf(files []*sourceFile) (all []*declaration) {
	for _, f := range files {
		all = append(all, f.declarations...)
	}
	return all
}

// resolve notes what the declarations of one package's test files need. tested has the package's other files. It loads
// no import, and ignores the errors of the type checker. The selection therefore depends on the release alone, and a
// name that the working tree has lost fails in the compiler.
func (s *source) resolve(files, tested []*sourceFile) {
	var syntax []*ast.File
	for _, f := range slices.Concat(tested, files) {
		syntax = append(syntax, f.syntax)
	}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Importer: emptyPackages{}, Error: func(error) {}}
	pkg, _ := config.Check("tests", s.fset, syntax, info)
	all, ownMembers := declarationsOf(files), declaredMembers(declarationsOf(tested))
	// declarationOf returns nil for an object of the tested package.
	declarationOf := func(object types.Object) *declaration {
		if i := slices.IndexFunc(all, func(d *declaration) bool { return d.contains(object.Pos()) }); i >= 0 {
			return all[i]
		}
		return nil
	}
	for _, d := range all {
		for _, name := range unqualifiedNames(d.Decl) {
			if field, ok := info.Uses[name].(*types.Var); ok && field.IsField() {
				continue // the key of a literal
			}
			scope, object := pkg.Scope().Innermost(name.Pos()).LookupParent(name.Name, name.Pos())
			if imported, ok := object.(*types.PkgName); ok {
				d.imports = append(d.imports, imported.Imported().Path())
			} else if scope == pkg.Scope() {
				d.refer(name, declarationOf(object))
			}
		}
		for _, name := range memberNames(d.Decl) {
			object := info.Uses[name]
			if method, ok := object.(*types.Func); ok && declarationOf(method) != nil {
				d.needs = append(d.needs, declarationOf(method)) // it may extend a type of the tested package
			} else if !name.IsExported() && ownMembers[name.Name] {
				// A member that the type checker cannot resolve without the imports is judged by its name.
				d.usesUnexported = d.usesUnexported || object == nil || isMember(object) && declarationOf(object) == nil
			}
		}
	}
}

func isMember(object types.Object) bool { return object.Parent() == nil }

// refer notes that d has a name of its package's scope. needed declares the name, or is nil if the tested package does.
func (d *declaration) refer(name *ast.Ident, needed *declaration) {
	if needed == nil {
		d.usesExported = true
		d.usesUnexported = d.usesUnexported || !name.IsExported() || d.hasInReceiver(name)
		return
	}
	d.needs = append(d.needs, needed)
	switch {
	case !d.hasInReceiver(name):
	case token.IsExported(d.methodName()): // an interface of another package may need it
		needed.needs = append(needed.needs, d)
	default:
		needed.methods = append(needed.methods, d)
	}
}

// markAddedExports marks the external tests that use a name that a test file inside the package adds to it.
func markAddedExports(pkgName string, inside, outside []*sourceFile) {
	added := map[string]bool{}
	for _, d := range declarationsOf(inside) {
		for _, name := range declaredNames(d.Decl) {
			added[name] = true
		}
	}
	for _, d := range declarationsOf(outside) {
		for n := range ast.Preorder(d.Decl) {
			if selector, ok := n.(*ast.SelectorExpr); ok && added[selector.Sel.Name] && types.ExprString(selector.X) == pkgName {
				d.usesUnexported = true
			}
		}
	}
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

// methodName returns the name of a method, and "" for any other declaration.
func (d *declaration) methodName() string {
	if f, ok := d.Decl.(*ast.FuncDecl); ok && f.Recv != nil {
		return f.Name.Name
	}
	return ""
}

// isSetup reports whether the declaration runs before the tests.
func (d *declaration) isSetup() bool { return d.name() == "TestMain" || d.name() == "init" }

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

func importPath(spec *ast.ImportSpec) string { return strings.Trim(spec.Path.Value, `"`) }
