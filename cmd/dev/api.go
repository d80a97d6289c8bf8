package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/daybook-go/daybook/internal/checks/release"
)

const apidiff = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261121134650-e1094eeca1b5"

// checkAPI rejects changes that break programs written against any release.
func (d *dev) checkAPI(ctx context.Context) error {
	var errs []error
	for _, commit := range []string{release.Commit, release.Second, release.First} {
		if err := d.checkAPIOf(ctx, commit); err != nil {
			errs = append(errs, fmt.Errorf("release %s: %w", commit, err))
		}
	}
	return errors.Join(errs...)
}

func (d *dev) checkAPIOf(ctx context.Context, commit string) error {
	released, err := os.MkdirTemp("", "daybook-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(released)
	if err := release.Extract(ctx, d.root, commit, released); err != nil {
		return err
	}
	return errors.Join(
		d.compareAPI(ctx, released, d.root),
		d.compareAPI(ctx, filepath.Join(released, "integration"), filepath.Join(d.root, "integration")))
}

// compareAPI compares two versions of a module, given by their directories. It writes a file into the old one.
//
// apidiff reports a type that moved to another package behind an alias as changed, and does not look inside it. So the
// old package is also compared with the type's new package, and changes that only reflect a move are dropped. A moved
// type must keep its name. The same holds for an exposed type that moves from one internal package to another.
func (d *dev) compareAPI(ctx context.Context, old, current string) error {
	module, err := d.output(ctx, old, "go", "list", "-m")
	if err != nil {
		return err
	}
	diff := func(mode, from, to string) ([]apiChange, error) {
		api := filepath.Join(old, "api.export")
		if _, err := d.output(ctx, old, "go", "run", apidiff, mode, "-allow-internal", "-w", api, from); err != nil {
			return nil, err
		}
		// apidiff exits with 0 even if it finds incompatible changes.
		report, err := d.output(ctx, current, "go", "run", apidiff, mode, "-allow-internal", "-incompatible", api, to)
		return parseChanges(report, from, to), err
	}
	changes, err := diff("-m", module, module)
	if err != nil {
		return err
	}
	changes = slices.DeleteFunc(changes, func(c apiChange) bool {
		return internalChange.MatchString(c.line) && !exposedType.MatchString(c.line)
	})
	moved := map[string]string{}  // maps a type's old qualified name to its new one
	reported := map[string]bool{} // the old qualified names that apidiff reported
	moves := map[[2]string]bool{} // the pairs of old and new package
	for _, c := range changes {
		reported[c.oldPkg+"."+c.name] = true
		if pkg, ok := strings.CutSuffix(c.to, "."+c.name); ok && c.from == c.name && c.object == c.name {
			moved[c.oldPkg+"."+c.name], moves[[2]string{c.oldPkg, pkg}] = c.to, true
		}
		if from, to := internalType.FindStringSubmatch(c.from), internalType.FindStringSubmatch(c.to); from != nil && to != nil &&
			from[1] != to[1] && from[2] == to[2] {
			moved[from[1]+"."+from[2]], moves[[2]string{from[1], to[1]}] = to[1]+"."+to[2], true
		}
	}
	for move := range moves {
		inside, err := diff("-m=false", move[0], move[1])
		if err != nil {
			return err
		}
		for _, c := range inside {
			name := move[0] + "." + c.name
			if moved[name] == move[1]+"."+c.name || reported[name] && strings.Contains(c.line, ": value changed") {
				changes = append(changes, c)
			}
		}
	}
	var breaks []string
	for _, c := range changes {
		if want := qualify(c.from, c.oldPkg, moved); want == qualify(c.from, c.oldPkg, nil) || want != qualify(c.to, c.newPkg, moved) {
			breaks = append(breaks, c.line)
		}
	}
	if len(breaks) > 0 {
		return fmt.Errorf("%s breaks released programs; keep the old names and deprecate them:\n%s", module, strings.Join(breaks, "\n"))
	}
	return nil
}

// apiChange is one line of apidiff's report.
type apiChange struct {
	line           string
	oldPkg, newPkg string
	object         string // such as (*T).Method
	name           string // such as T
	from, to       string // the types, if a type changed
}

func parseChanges(report, oldRoot, newRoot string) (changes []apiChange) {
	for line := range strings.Lines(report) {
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
	typeName       = regexp.MustCompile(`\w[\w./-]*`)
	internalChange = regexp.MustCompile(`^- (package )?\S*/internal/`)
	// internalType matches a type of an internal package, a pointer to or slice of one, or a function that returns one.
	// It captures package and name.
	internalType = regexp.MustCompile(`^(?:func\([^()]*\) )?[*\[\]]*(\S+/internal/[\w/]+)\.(\w+)$`)
	// exposedType matches the internal types that the releases expose through aliases and signatures. apidiff reports
	// changes to their members only under the internal name.
	exposedType = regexp.MustCompile(`^- \./(` +
		`internal/consumer\.(\(\*)?(HandlerError|ShutdownError|OnFailure|Source|Ref)|` +
		`internal/ctxvalue/tenancy\.(\(\*)?State|` +
		`internal/evolution/upcast\.(\(\*)?NewerVersionError|` +
		`internal/ops/finding\.(\(\*)?Finding|` +
		`internal/pg/tenantsql\.(\(\*)?Row|` +
		`internal/flow\.(\(\*)?(Ref|Command|Reply|ReplyState|State|Reason)|` +
		`saga/internal/store\.(\(\*)?Installed)\b`)
)
