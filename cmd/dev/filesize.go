package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const maxFileSize = 1_000_000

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
