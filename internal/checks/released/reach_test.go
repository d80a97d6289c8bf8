package released

import (
	"bytes"
	"crypto/sha256"
	"go/ast"
	"go/token"
	"slices"
	"strconv"
	"strings"
)

// reach returns the roots and all that they need. An unexported method counts only if something selects its name, so a
// fixture's method that uses internals holds back no test that does not call it.
func reach(roots ...*declaration) []*declaration {
	var reached, methods []*declaration
	isReached, isSelected := map[*declaration]bool{}, map[string]bool{}
	add := func(d *declaration) {
		if !isReached[d] {
			isReached[d] = true
			reached = append(reached, d)
		}
	}
	for _, d := range roots {
		add(d)
	}
	for i := 0; i < len(reached); i++ {
		for _, needed := range reached[i].needs {
			add(needed)
		}
		for _, name := range reached[i].selects {
			isSelected[name] = true
		}
		methods = append(methods, reached[i].methods...)
		for _, method := range methods {
			if isSelected[method.methodName()] {
				add(method)
			}
		}
	}
	return reached
}

// fingerprint is equal for two declarations if they and all that they need have the same text and imports.
type fingerprint [sha256.Size]byte

func (s *source) fingerprint(root *declaration) fingerprint {
	var texts []string
	for _, d := range reach(root) {
		file := s.fset.File(d.Pos())
		texts = append(texts, string(d.file.text[file.Offset(d.Pos()):file.Offset(d.End())])+strings.Join(d.imports, " "))
	}
	return sha256.Sum256([]byte(strings.Join(texts, "\x00")))
}

// only returns the text of the files that the roots need, by name. Other declarations and their imports are blanked. A
// file that names an export of its own package imports that package, whose path is tested, with a dot.
func (s *source) only(roots []*declaration, tested string) map[string][]byte {
	reached := reach(roots...)
	texts := map[string][]byte{}
	for _, f := range s.files {
		text := bytes.Clone(f.text)
		var imports []string
		isNeeded, usesExported := false, false
		for _, d := range f.declarations {
			if slices.Contains(reached, d) {
				imports = append(imports, d.imports...)
				isNeeded, usesExported = true, usesExported || d.usesExported
			} else {
				s.blank(text, d.start(), d.End())
			}
		}
		for _, spec := range f.syntax.Imports {
			if !slices.Contains(imports, importPath(spec)) && spec.Name.String() != "_" {
				s.blank(text, spec.Pos(), spec.End())
			}
		}
		if usesExported {
			end := s.fset.Position(f.syntax.Name.End()).Offset
			text = slices.Insert(text, end, []byte("; import . "+strconv.Quote(tested))...)
		}
		if isNeeded {
			texts[f.name] = text
		}
	}
	return texts
}

// start returns the position of the declaration, or of the comment above a variable, which may be a go:embed directive.
func (d *declaration) start() token.Pos {
	if group, ok := d.Decl.(*ast.GenDecl); ok && group.Tok == token.VAR && group.Doc != nil {
		return group.Doc.Pos()
	}
	return d.Pos()
}

func (s *source) blank(text []byte, from, to token.Pos) {
	file := s.fset.File(from)
	for i := file.Offset(from); i < file.Offset(to); i++ {
		if text[i] != '\n' {
			text[i] = ' '
		}
	}
}
