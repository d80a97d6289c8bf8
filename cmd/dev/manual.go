package main

import (
	"go/token"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// notForUsers lists the pages of docs that promise users no name: those for contributors, and the versioning policy.
var notForUsers = []string{"docs/adr", "docs/concepts/architecture.md", "docs/format.md", "docs/guarantees.md", "docs/reference/versioning.md"}

// apiName is an exported name.
type apiName struct {
	pkg    string // the last element of the package's path; empty for an internal type, which users know by an alias
	name   string // empty for a whole package
	member string // a field or a method of the type name, or empty
}

func (n apiName) String() string { return strings.Trim(n.pkg+"."+n.name+"."+n.member, ".") }

// manual holds the exported names in the README, the user's pages and the examples of a release. Pages have no types, so
// a field or a method counts as shown if the manual has any of that name.
type manual struct {
	qualifiers map[string][]string // the words before each name that follows a dot
	keys       map[string]bool     // the keys of struct literals
	bare       map[string]bool     // the names that the text of a page has as code, without a qualifier
}

var (
	codeSpan      = regexp.MustCompile("`[^`]+`")
	selectorChain = regexp.MustCompile(`\w*(?:\.\s*\w+)+`)
	literalKey    = regexp.MustCompile(`\b([A-Z]\w*):`)
	bareName      = regexp.MustCompile(`[^\w.]([A-Z]\w*)`)
)

func readManual(tree fs.FS) (manual, error) {
	m := manual{map[string][]string{}, map[string]bool{}, map[string]bool{}}
	return m, fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		isIn := func(part string) bool { return name == part || strings.HasPrefix(name, part+"/") }
		isPage := path.Ext(name) == ".md" && (isIn("README.md") || isIn("docs") || isIn("examples")) && !slices.ContainsFunc(notForUsers, isIn)
		isExample := path.Ext(name) == ".go" && isIn("examples")
		if err != nil || !isPage && !isExample {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		if isPage {
			m.addPage(string(text))
		} else {
			m.addCode(string(text))
		}
		return err
	})
}

func (m manual) addPage(text string) {
	for i, part := range strings.Split(text, "```") {
		if i%2 == 1 {
			m.addCode(part)
			continue
		}
		for _, span := range codeSpan.FindAllString(part, -1) {
			m.addCode(span)
			for _, match := range bareName.FindAllStringSubmatch(span, -1) {
				m.bare[match[1]] = true
			}
		}
	}
}

func (m manual) addCode(code string) {
	for _, chain := range selectorChain.FindAllString(code, -1) {
		words := strings.Split(chain, ".")
		for i, word := range words[1:] {
			word = strings.TrimSpace(word)
			m.qualifiers[word] = append(m.qualifiers[word], words[i])
		}
	}
	for _, match := range literalKey.FindAllStringSubmatch(code, -1) {
		m.keys[match[1]] = true
	}
}

// shows reports whether the manual has the name. A name without a qualifier belongs to the packages with which the manual
// writes it elsewhere, and otherwise to every package.
func (m manual) shows(n apiName) bool {
	switch {
	case n.member != "":
		return len(m.qualifiers[n.member]) > 0 || m.keys[n.member] || m.bare[n.member]
	case n.name == "":
		for name, qualifiers := range m.qualifiers {
			if token.IsExported(name) && slices.Contains(qualifiers, n.pkg) {
				return true
			}
		}
		return false
	case n.pkg == "" || len(m.qualifiers[n.name]) == 0:
		return len(m.qualifiers[n.name]) > 0 || m.bare[n.name]
	}
	return slices.Contains(m.qualifiers[n.name], n.pkg)
}

// isListed reports whether the first column of a table in upgrade has the name as code. A path may precede its package.
func (n apiName) isListed(upgrade string) bool {
	for line := range strings.Lines(upgrade) {
		row, isRow := strings.CutPrefix(line, "|")
		if !isRow {
			continue
		}
		first, _, _ := strings.Cut(row, "|")
		for _, span := range codeSpan.FindAllString(first, -1) {
			listed := path.Base(strings.Trim(span, "`"))
			if listed == n.String() || n.pkg == "" && strings.HasSuffix(listed, "."+n.String()) {
				return true
			}
		}
	}
	return false
}
