package main

import (
	"cmp"
	"context"
	"fmt"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/checks/release"
)

const apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f"

// checkAPI rejects a removed or changed name that the manual of the latest release shows, unless the changelog lists it.
func (d *dev) checkAPI(ctx context.Context) error {
	scratch, err := os.MkdirTemp("", "daybook-api-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	check, err := d.newAPICheck(ctx, scratch)
	if err != nil {
		return err
	}
	released := filepath.Join(scratch, release.Commit)
	if err := release.Extract(ctx, d.root, release.Commit, released); err != nil {
		return err
	}
	return check.compare(ctx, released, d.root)
}

// apiCheck compares versions of a module. It loads each API once.
type apiCheck struct {
	// tree runs the commands in the working tree, and releases those in a release.
	tree, releases *dev
	scratch        string               // a directory for the releases and the exports
	exports        map[apiSource]string // the files that apidiff has written
}

// apiSource is a module or a package in a directory. mode is the flag of apidiff that tells which.
type apiSource struct{ dir, mode, path string }

func (d *dev) newAPICheck(ctx context.Context, scratch string) (*apiCheck, error) {
	flags, err := d.output(ctx, d.root, "go", "env", "GOFLAGS")
	if err != nil {
		return nil, err
	}
	releases := &dev{env: append(slices.Clip(d.env), "GOFLAGS="+flags+" '"+release.Unoptimized+"'")}
	return &apiCheck{tree: d, releases: releases, scratch: scratch, exports: map[apiSource]string{}}, nil
}

// compare checks the breaks between two versions of a module against the manual of the old one, and the changelog of the
// current one.
func (a *apiCheck) compare(ctx context.Context, old, current string) error {
	shown, err := readManual(os.DirFS(old))
	if err != nil {
		return err
	}
	upgrade, err := release.ReadUpgrade(current)
	if err != nil {
		return err
	}
	breaks, err := a.breaks(ctx, old, current)
	if err != nil {
		return err
	}
	var unlisted []string
	for _, c := range breaks {
		name, ok := c.subject()
		if !ok {
			return fmt.Errorf("apidiff has printed %q, which names nothing: adapt changeLine in cmd/dev to it", c.line)
		}
		if shown.shows(name) && !name.isListed(upgrade) {
			unlisted = append(unlisted, fmt.Sprintf("%s, as `%s`", c.line, name))
		}
	}
	if len(unlisted) > 0 {
		return fmt.Errorf("the manual of the latest release shows these names; restore each, or list it in the first column of a table in the upgrade of %s, with its step:\n%s",
			release.Changelog, strings.Join(unlisted, "\n"))
	}
	return nil
}

// export returns a file with the API of source.
func (a *apiCheck) export(ctx context.Context, d *dev, source apiSource) (string, error) {
	if file, ok := a.exports[source]; ok {
		return file, nil
	}
	file := filepath.Join(a.scratch, fmt.Sprint(len(a.exports), ".export"))
	if _, err := d.output(ctx, source.dir, "go", "run", apidiff, source.mode, "-allow-internal", "-w", file, source.path); err != nil {
		return "", err
	}
	a.exports[source] = file
	return file, nil
}

// breaks returns the incompatible changes between two versions of a module, given by their directories.
//
// apidiff reports a type that moved to another package behind an alias as changed, and does not look inside it. So the
// old package is also compared with the type's new package, and changes that only reflect a move are dropped. A moved
// type must keep its name. The same holds for an exposed type that moves from one internal package to another.
func (a *apiCheck) breaks(ctx context.Context, old, current string) ([]apiChange, error) {
	module, err := a.releases.output(ctx, old, "go", "list", "-m")
	if err != nil {
		return nil, err
	}
	diff := func(mode, from, to string) ([]apiChange, error) {
		oldAPI, err := a.export(ctx, a.releases, apiSource{old, mode, from})
		if err != nil {
			return nil, err
		}
		newAPI, err := a.export(ctx, a.tree, apiSource{current, mode, to})
		if err != nil {
			return nil, err
		}
		// apidiff exits with 0 even if it finds incompatible changes.
		report, err := a.tree.output(ctx, current, "go", "run", apidiff, mode, "-allow-internal", "-incompatible", oldAPI, newAPI)
		return parseChanges(report, from, to), err
	}
	changes, err := diff("-m", module, module)
	if err != nil {
		return nil, err
	}
	changes = slices.DeleteFunc(changes, func(c apiChange) bool {
		return exampleChange.MatchString(c.line) || internalChange.MatchString(c.line) && !exposedType.MatchString(c.line)
	})
	moved := map[string]string{}  // maps a type's old qualified name to its new one
	reported := map[string]bool{} // the old qualified names that apidiff reported
	moves := map[[2]string]bool{} // the pairs of old and new package
	for _, c := range changes {
		reported[c.oldPkg+"."+c.name] = true
		if pkg, ok := strings.CutSuffix(c.to, "."+c.name); ok && c.from == c.name && c.object == c.name {
			moved[c.oldPkg+"."+c.name], moves[[2]string{c.oldPkg, pkg}] = c.to, true
		}
		for _, m := range c.internalMoves() {
			moved[m.from+"."+m.name] = m.to + "." + m.name
			if c.from == m.from+"."+m.name && c.object == c.name { // signatures use the name of this alias
				moved[c.oldPkg+"."+c.name] = c.to
			}
			if exposedType.MatchString("- ." + strings.TrimPrefix(m.from, module) + "." + m.name) {
				moves[[2]string{m.from, m.to}] = true
			}
		}
	}
	for move := range moves {
		inside, err := diff("-m=false", move[0], move[1])
		if err != nil {
			return nil, err
		}
		for _, c := range inside {
			name := move[0] + "." + c.name
			if moved[name] == move[1]+"."+c.name || reported[name] && strings.Contains(c.line, ": value changed") {
				changes = append(changes, c)
				for _, m := range c.internalMoves() { // the type of a member has moved too
					moved[m.from+"."+m.name] = m.to + "." + m.name
				}
			}
		}
	}
	return slices.DeleteFunc(changes, func(c apiChange) bool {
		want := qualify(c.from, c.oldPkg, moved)
		return want != qualify(c.from, c.oldPkg, nil) && want == qualify(c.to, c.newPkg, moved)
	}), nil
}

// apiChange is one line of apidiff's report.
type apiChange struct {
	line           string
	oldPkg, newPkg string
	object         string // such as (*T).Method
	name           string // such as T
	from, to       string // the types, if a type changed
}

// subject returns the name whose users the change breaks. A method that an interface gains breaks those of the interface.
func (c apiChange) subject() (_ apiName, ok bool) {
	if m := removedPackage.FindStringSubmatch(c.line); m != nil {
		return apiName{pkg: path.Base(m[1])}, true
	}
	name := apiName{name: c.name}
	if !strings.Contains(c.oldPkg, "/internal/") {
		name.pkg = path.Base(c.oldPkg)
	}
	if m := memberName.FindStringSubmatch(c.object); m != nil && !strings.Contains(c.line, ": added") {
		name.member = m[1]
	}
	return name, c.name != ""
}

// typeMove is a type that has another package.
type typeMove struct{ name, from, to string }

// internalMoves returns the types that stand in the same place of the old and the new type expression, and have moved
// from one internal package to another.
func (c apiChange) internalMoves() (moves []typeMove) {
	old, current := internalType.FindAllStringSubmatch(c.from, -1), internalType.FindAllStringSubmatch(c.to, -1)
	for i := range min(len(old), len(current)) {
		if old[i][1] != current[i][1] && old[i][2] == current[i][2] {
			moves = append(moves, typeMove{old[i][2], old[i][1], current[i][1]})
		}
	}
	return moves
}

func parseChanges(report, oldRoot, newRoot string) (changes []apiChange) {
	for line := range strings.Lines(report) {
		if !strings.HasPrefix(line, "- ") { // apidiff also prints notes about a name that has changed in several ways
			continue
		}
		c := apiChange{line: strings.TrimSpace(line)}
		if m := changeLine.FindStringSubmatch(c.line); m != nil {
			c.oldPkg, c.newPkg, c.object, c.name, c.from, c.to = oldRoot+m[1], newRoot+m[1], m[2], m[3], m[4], m[5]
		}
		changes = append(changes, c)
	}
	return changes
}

// qualify rewrites a type expression from pkg so that every exported name has its current package path.
func qualify(expr, pkg string, moved map[string]string) string {
	return typeName.ReplaceAllStringFunc(expr, func(name string) string {
		if token.IsIdentifier(name) && token.IsExported(name) {
			name = pkg + "." + name
		}
		return cmp.Or(moved[name], name)
	})
}

var (
	changeLine     = regexp.MustCompile(`^- (?:\.(/[^.]+)\.)?((?:\(\*)?(\w+)[^:]*): (?:changed from (.+?) to (.+))?`)
	removedPackage = regexp.MustCompile(`^- package (\S+): removed`)
	memberName     = regexp.MustCompile(`^(?:\(\*)?\w+(?:\[.*\])?\)?\.(\w+)`)
	typeName       = regexp.MustCompile(`\w[\w./-]*`)
	internalChange = regexp.MustCompile(`^- (package )?\S*/internal/`)
	// exampleChange matches a change of an example, which users copy and do not import.
	exampleChange = regexp.MustCompile(`^- (package )?\S*/examples/`)
	// internalType matches a type of an internal package. It captures package and name.
	internalType = regexp.MustCompile(`(\w[\w./-]*/internal/[\w/]+)\.(\w+)`)
	// exposedType matches the internal types that the releases expose through aliases and signatures. apidiff reports
	// changes to their members only under the internal name.
	exposedType = regexp.MustCompile(`^- \./(` +
		`internal/(worker/)?consumer\.(\(\*)?(HandlerError|ShutdownError|OnFailure|Source|Ref)|` +
		`internal/command/refusals\.(\(\*)?Effect|` +
		`internal/(base/)?ctxvalue/tenancy\.(\(\*)?State|` +
		`internal/evolution/upcast\.(\(\*)?NewerVersionError|` +
		`internal/(ops|base)/finding\.(\(\*)?Finding|` +
		`internal/(ops|app)/rehearsal\.(\(\*)?(Report|Part)|` +
		`internal/(pg|store)/pgsql\.(\(\*)?DB|` +
		`internal/(pg|store)/tenantsql\.(\(\*)?(Row|Fence)|` +
		`internal/(command/)?streamend\.(\(\*)?Event|` +
		`internal/(saga/)?flow\.(\(\*)?(Ref|Command|Reply|ReplyState|State|Reason|Retry|Direction|Condition)|` +
		`saga/internal/store\.(\(\*)?Installed)\b`)
)
