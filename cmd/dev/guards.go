package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/daybook-go/daybook/internal/release"
)

const (
	apidiff     = "golang.org/x/exp/cmd/apidiff@v0.0.0-20261121134650-e1094eeca1b5"
	maxFileSize = 1_000_000
)

// checkFileSizes rejects large tracked files: every user downloads them with the module.
func (d *dev) checkFileSizes(ctx context.Context) error {
	names, err := d.output(ctx, d.root, "git", "ls-files", "-z")
	if err != nil {
		return err
	}
	var errs []error
	for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == 0 }) {
		switch info, err := os.Lstat(filepath.Join(d.root, name)); {
		case errors.Is(err, fs.ErrNotExist): // deleted, not yet staged
		case err != nil:
			errs = append(errs, err)
		case info.Size() > maxFileSize:
			errs = append(errs, fmt.Errorf("%q has %d bytes, the limit is %d: remove it with git rm --cached", name, info.Size(), maxFileSize))
		}
	}
	return errors.Join(errs...)
}

// checkAPI rejects changes that break programs written against the release.
func (d *dev) checkAPI(ctx context.Context) error {
	released, err := os.MkdirTemp("", "daybook-release-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(released)
	if err := release.Extract(ctx, d.root, released); err != nil {
		return err
	}
	return errors.Join(
		d.compareAPI(ctx, released, d.root),
		d.compareAPI(ctx, filepath.Join(released, "integration"), filepath.Join(d.root, "integration")))
}

// compareAPI compares two versions of a module, given by their directories. It writes a file into the old one.
func (d *dev) compareAPI(ctx context.Context, old, current string) error {
	module, err := d.output(ctx, old, "go", "list", "-m")
	if err != nil {
		return err
	}
	api := filepath.Join(old, "api.export")
	if _, err := d.output(ctx, old, "go", "run", apidiff, "-m", "-allow-internal", "-w", api, module); err != nil {
		return err
	}
	// apidiff exits with 0 whatever it finds.
	changes, err := d.output(ctx, current, "go", "run", apidiff, "-m", "-allow-internal", "-incompatible", api, module)
	var breaks strings.Builder
	for change := range strings.Lines(changes) {
		if !internalChange.MatchString(change) || exposedType.MatchString(change) {
			breaks.WriteString(change)
		}
	}
	if breaks.Len() > 0 {
		return fmt.Errorf("%s breaks released programs; keep the old names and deprecate them:\n%s", module, &breaks)
	}
	return err
}

var (
	internalChange = regexp.MustCompile(`^- (package )?\S*/internal/`)
	// exposedType matches the internal types that the release exposes through aliases and signatures. apidiff reports
	// changes to their members only under the internal name.
	exposedType = regexp.MustCompile(`^- \./internal/(consumer|flow)\.(\(\*)?` +
		`(HandlerError|ShutdownError|OnFailure|Source|Ref|Command|Reply|ReplyState|State)\b`)
)
